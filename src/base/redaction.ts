/** The text shown in place of a secret, such as a password. */
export const MASK = '********'

/** URL query parameters that are known not to hold credentials, so their values are shown unmasked. */
export const PUBLIC_PARAMETERS = new Set(['db', 'rp', 'org', 'orgID', 'bucket', 'precision', 'consistency'])

/**
 * Masks what may be a credential in a URL: the user information, query values, and path segments that look like tokens, as in
 * Slack and Discord webhooks. Works on the text, because error messages also show URLs that cannot be parsed.
 */
export function maskUrl(text: string): string {
  const [, scheme = '', rest = ''] = /^(\s*[a-z][\w+.-]*:\/+)?([\s\S]*)$/i.exec(text)!
  if (scheme === '' && !/:.*@|\?.*=/.test(rest)) return text
  const masked = rest
    .replace(/^[\s\S]*@/, `${MASK}@`)
    .replaceAll(/([?&#])(?:([^=&#]*)=)?[^&#]*/g, (parameter, separator: string, name: string | undefined) => {
      if (name === undefined) return separator + MASK
      return PUBLIC_PARAMETERS.has(name) ? parameter : `${separator}${name}=${MASK}`
    })
    .replaceAll(/(?<=\/)(?=[\w:-]*[\dA-Z])[\w:-]{20,}(?=[/?#]|$)/g, MASK)
  return scheme + masked
}

/** Applies {@link maskUrl} to a value that is a URL, or to the URLs in a list. Other values are returned unchanged. */
export function maskUrls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(maskUrls)
  return typeof value === 'string' && value.includes('://') ? maskUrl(value) : value
}
