/** Shown in place of a secret. */
export const MASK = '********'

/** Query parameters that are known not to be credentials. */
export const PUBLIC_PARAMETERS = new Set(['db', 'rp', 'org', 'orgID', 'bucket', 'precision', 'consistency'])
