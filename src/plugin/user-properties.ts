import type { PublishedMessage, UserPropertiesPlugin } from './contract.ts'
import type { PluginGuard } from './guard.ts'

type Pairs = readonly (readonly [string, string])[]

/**
 * Maximum total characters in the user properties (names and values) that the plugin returns for one message. Larger
 * properties could make the packet too large for subscribers.
 */
const CHARACTERS_MAX = 16_384

/** Wraps the plugin so that a throw or an invalid result leaves the message's user properties unchanged. */
export function guardUserProperties(plugin: UserPropertiesPlugin, guard: PluginGuard): UserPropertiesPlugin {
  return {
    name: plugin.name,
    userProperties: (message: PublishedMessage) =>
      guard.callSync('userProperties', message, () => checked(plugin.userProperties(message) ?? null), null),
  }
}

function checked(pairs: Pairs | null): Pairs | null {
  if (pairs === null) return null
  let characters = 0
  for (const pair of pairs) {
    if (pair.length !== 2 || !pair.every(isText)) {
      throw new TypeError('userProperties() must return null or pairs of strings without U+0000')
    }
    characters += pair[0].length + pair[1].length
  }
  if (characters > CHARACTERS_MAX)
    throw new RangeError(`userProperties() returned more than ${CHARACTERS_MAX} characters`)
  return pairs
}

/** True for a string that is valid in MQTT: well-formed UTF-8 without U+0000 (MQTT 5.0 1.5.4). */
function isText(text: unknown): boolean {
  return typeof text === 'string' && !/[\0\p{Surrogate}]/u.test(text)
}
