/** The kind and the key under which `usage.retentionDays` is stored, by the rules of `kv/files`. */
export const USAGE_KIND = 'usage'
export const USAGE_DAYS_DEFAULT = 100
