/** The `retentionBytes` of a stream without a size limit. No disk reaches it, so the store needs no special case. */
export const NO_SIZE_LIMIT = 1024 ** 5
