import type { OptionSpec, OptionTable, StringOption } from '../base/option.ts'
import { MASK, PUBLIC_PARAMETERS } from '../base/redaction.ts'

/** Whether the option is a secret, whose value is never printed. */
export function isSecret(spec: OptionSpec): boolean {
  return spec.type === 'secret' || (spec.type === 'list' && spec.secret === true)
}

/**
 * A key such as `tokenFile`, which reads a secret from a file. The loaded configuration holds only the secret, not this
 * key.
 */
interface SecretFileOption extends StringOption {
  /** The name of the secret option that this key sets, such as `token` for `tokenFile`. */
  readonly secretName: string
}

export function isSecretFile(spec: OptionSpec): spec is SecretFileOption {
  return 'secretName' in spec
}

/**
 * Adds a `<name>File` option, which reads the value from a file, for every secret option in the schema, so that none
 * can be forgotten.
 */
export function withSecretFiles(table: OptionTable): OptionTable {
  const result: Record<string, OptionSpec> = {}
  for (const [name, spec] of Object.entries(table)) {
    if (spec.type === 'group') result[name] = { ...spec, options: withSecretFiles(spec.options) }
    else if (spec.type === 'map') result[name] = { ...spec, entries: withSecretFiles(spec.entries) }
    else result[name] = spec
    if (!isSecret(spec)) continue
    const file: SecretFileOption = {
      type: 'string',
      default: null,
      path: true,
      secretName: name,
      sentence: `File to read \`${name}\` from at start-up${spec.type === 'list' ? ', one item per line' : ''}.`,
    }
    result[`${name}File`] = file
  }
  return result
}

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
