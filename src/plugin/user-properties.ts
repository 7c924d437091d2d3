import type { PublishedMessage, UserPropertiesPlugin } from './contract.ts'
import type { PluginGuard } from './guard.ts'

type Pairs = readonly (readonly [string, string])[]

/** Of all names and values of one message: subscribers may take small packets only. */
const CHARACTERS_MAX = 16_384

/** The plugin with what it may not do taken out: a throw or an odd answer leaves the message as it came. */
export function guardUserProperties(plugin: UserPropertiesPlugin, guard: PluginGuard): UserPropertiesPlugin {
  return {
    name: plugin.name,
    userProperties: (message: PublishedMessage) =>
      guard.askSync('userProperties', message, () => checked(plugin.userProperties(message) ?? null), null),
  }
}

function checked(pairs: Pairs | null): Pairs | null {
  if (pairs === null) return null
  let characters = 0
  for (const pair of pairs) {
    if (pair.length !== 2 || !pair.every(isText)) {
      throw new TypeError('userProperties() must give null or pairs of texts without U+0000')
    }
    characters += pair[0].length + pair[1].length
  }
  if (characters > CHARACTERS_MAX) throw new RangeError(`userProperties() gave more than ${CHARACTERS_MAX} characters`)
  return pairs
}

/** What UTF-8 and MQTT can carry (MQTT 5.0 1.5.4). */
function isText(text: unknown): boolean {
  return typeof text === 'string' && !/[\0\p{Surrogate}]/u.test(text)
}
