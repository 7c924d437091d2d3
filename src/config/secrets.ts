import { isSecret, type OptionSpec, type OptionTable, type StringOption } from '../base/options/option.ts'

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
 * Gives every secret option in the schema a companion option, `<name>File`, that reads the secret from a file. The
 * companions are generated so that none can be forgotten.
 */
export function withSecretFiles(table: OptionTable): OptionTable {
  const result: Record<string, OptionSpec> = {}
  for (const [name, spec] of Object.entries(table)) {
    if (spec.type === 'group') result[name] = { ...spec, options: withSecretFiles(spec.options) }
    else if (spec.type === 'map' && spec.variants !== undefined) {
      const variants = Object.entries(spec.variants).map(([type, options]) => [type, withSecretFiles(options)])
      result[name] = { ...spec, entries: withSecretFiles(spec.entries), variants: Object.fromEntries(variants) }
    } else if (spec.type === 'map' || spec.type === 'records')
      result[name] = { ...spec, entries: withSecretFiles(spec.entries) }
    else result[name] = spec
    if (!isSecret(spec)) continue
    const file: SecretFileOption = {
      type: 'string',
      default: null,
      path: true,
      secretName: name,
      ...(spec.reload && { reload: spec.reload }),
      sentence: `File to read \`${name}\` from${spec.type === 'list' ? ', one item per line' : ''}.`,
    }
    result[`${name}File`] = file
  }
  return result
}
