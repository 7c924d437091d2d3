/** The `retentionBytes` of a stream without a size limit. No disk reaches it, so the store needs no special case. */
export const NO_SIZE_LIMIT = 1024 ** 5

/** What releases up to 0.8.0 stored for a stream that stated no size. */
export const FORMER_SIZE_LIMIT = 10 * 1024 ** 3
