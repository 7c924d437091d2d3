import { parseOption } from '../base/options/option-value.ts'

/** Secrets shorter than this cause a warning. A random hex string of this length has 64 bits. */
export const SECRET_LENGTH_MIN = 16

const GENERATED = new RegExp(`^[\\w+/=.~-]{${SECRET_LENGTH_MIN},}$`)

/**
 * Splits a text such as `old,new` into its secrets. A passphrase may contain a comma too, and must keep its meaning. So
 * the text is split only if every part looks like a generated secret: long enough, and in hex or base64.
 */
export function splitSecrets(text: string): readonly string[] {
  const parsed = parseOption({ type: 'list', default: [], sentence: '' }, text)
  const parts = parsed.ok ? (parsed.value as string[]) : []
  return parts.length > 1 && parts.every((part) => GENERATED.test(part)) ? parts : [text]
}

/** True if a text that counts as one secret may have been meant as several. */
export function resemblesList(text: string): boolean {
  if (splitSecrets(text).length > 1) return false
  return text.includes(',') || text.split(/[\s;]+/).filter((part) => GENERATED.test(part)).length > 1
}
