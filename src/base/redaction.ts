/** The text shown in place of a secret, such as a password. */
export const MASK = '********'

/** URL query parameters that are known not to hold credentials, so their values are shown unmasked. */
export const PUBLIC_PARAMETERS = new Set(['db', 'rp', 'org', 'orgID', 'bucket', 'precision', 'consistency'])
