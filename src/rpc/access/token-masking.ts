/**
 * Masks credentials that a client sent in the wrong place, such as an API token as its user name or client id. The log,
 * the event bus and the audit log mask all of their text, so no caller has to.
 */
import { STORED_TOKEN_PREFIX } from './api-access.ts'

const TOKEN_MASK = '[token]'
/** A stored API token. */
const STORED_TOKEN = `${STORED_TOKEN_PREFIX}[\\w-]{40,}`
/**
 * A password from `generateSecret`. It has letters of both cases, unlike a hexadecimal id. A longer run is masked whole,
 * because the secret may begin anywhere in it.
 */
const GENERATED_SECRET = 'fmq(?=[A-Za-z0-9]{0,26}[A-Z])(?=[A-Z0-9]{0,23}[a-z])[A-Za-z0-9]{24,}'
/** The start of a JSON object in base64url. It is a JWT if more parts follow. They are optional to avoid backtracking. */
const JWT = '((?:eyJ|(?<![\\w-])(?:eyA[ig]|ewo[gJi]|ew0K))[\\w-]{12,})(\\.[\\w-]*\\.[\\w.-]*)?'

/** The configured secrets of all nodes in this process, also those that a reload has replaced. */
const secrets = new Set<string>()
let pattern = compile(GENERATED_SECRET)
let tokenPattern = compile()

/** Adds secrets that have no recognizable form. One that could be an ordinary word or number is ignored. */
export function maskSecrets(added: readonly string[]): void {
  // A login is split into tenant and user at a slash, and the log escapes text as JSON.
  const forms = added.flatMap((secret) => [secret, ...secret.split('/'), JSON.stringify(secret).slice(1, -1)])
  for (const form of forms) {
    if (form.length >= 16 || (form.length >= 8 && /[a-z]/i.test(form) && /[^a-z]/i.test(form))) secrets.add(form)
  }
  pattern = compile(GENERATED_SECRET)
  tokenPattern = compile()
}

/** Replaces each stored API token, generated secret, JWT and configured secret in a text. */
export function maskTokens(text: string): string {
  return mask(text, pattern)
}

/**
 * Whether a text has a stored API token, a JWT or a configured secret, and so must not be passed on to other clients.
 * A generated secret does not count, because an ordinary name can have its form.
 */
export function hasToken(text: string): boolean {
  return mask(text, tokenPattern) !== text
}

/** Applies {@link maskTokens} to the text fields of a flat object. Returns the same object if none has a token. */
export function maskTokensIn<Fields extends object>(fields: Fields): Fields {
  let masked = fields
  for (const name in fields) {
    const value = fields[name]
    const text = typeof value === 'string' ? maskTokens(value) : value
    if (typeof value === 'string' && text !== value) masked = { ...masked, [name]: text }
  }
  return masked
}

/** Like {@link maskTokens}, but masks the whole name, because the text around a token may belong to it. */
export function withoutToken(name: string): string {
  return maskTokens(name) === name ? name : TOKEN_MASK
}

function mask(text: string, forms: RegExp): string {
  if (text.search(forms) < 0) return text
  return text.replace(forms, (match, header?: string, rest?: string) =>
    header !== undefined && rest === undefined ? match : TOKEN_MASK,
  )
}

function compile(...further: string[]): RegExp {
  const literals = [...secrets].sort((a, b) => b.length - a.length).map(RegExp.escape)
  return new RegExp([...literals, STORED_TOKEN, ...further, JWT].join('|'), 'g')
}
