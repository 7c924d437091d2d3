/** The text shown in place of a secret, such as a password. */
export const MASK = '********'

/**
 * Masks what may be a credential in a URL: the user information, query values, and path segments that look like tokens, as in
 * Slack and Discord webhooks. Works on the text, because error messages also show URLs that cannot be parsed.
 */
export function maskUrl(text: string): string {
  const [, scheme = '', rest = ''] = /^(\s*[a-z][\w+.-]*:\/+)?([\s\S]*)$/i.exec(text)!
  if (scheme === '' && !/:.*@|\?.*=/.test(rest)) return text
  // In a valid URL, an `@` after the `?` is part of a query value. In an invalid one, the `?` may be part of a password.
  const masked = maskQuery((URL.canParse(text) ? maskQuery(rest) : rest).replace(/^[\s\S]*@/, `${MASK}@`)).replaceAll(
    /(?<=\/)(?=[\w:-]*[\dA-Z])[\w:-]{20,}(?=[/?#]|$)/g,
    MASK,
  )
  return scheme + masked
}

/** Applies {@link maskUrl} to a value that is a URL, or to the URLs in a list. Other values are returned unchanged. */
export function maskUrls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(maskUrls)
  return typeof value === 'string' && value.includes('://') ? maskUrl(value) : value
}

/** Masks each query value. A parameter without a value is masked as a whole, because it may be a token in base64. */
function maskQuery(text: string): string {
  return text.replaceAll(/([?&#])([^=&#]*=(?=[^=&#]))?[^&#]*/g, `$1$2${MASK}`)
}

/**
 * Reduces each URL in a text to its scheme, host and port. Any other part may be a credential, however short it is. A URL
 * ends at white space. If an `@` follows the start of the path, the host is masked too, because it may be a user name.
 */
export function reduceUrls(text: string): string {
  return text.replaceAll(/:\/\/(\S+)/g, (_, all: string) => {
    const punctuation = /["'`)>,.;:]{0,4}$/.exec(all)![0]
    return `://${hostOf(all.slice(0, all.length - punctuation.length))}${punctuation}`
  })
}

/** @param rest what follows the `://` of a URL */
function hostOf(rest: string): string {
  const [authority = ''] = rest.split(/[/\\?#]/, 1)
  if (rest.includes('@', authority.length)) return MASK
  return /^(\[[\da-f:.]*\]|[\p{L}\p{N}_.*-]*)(:\d+\b)?/iu.exec(authority.slice(authority.lastIndexOf('@') + 1))![0]
}
