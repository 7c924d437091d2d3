import { readdirSync, readFileSync } from 'node:fs'
import { OFTEN_FAILED, PAHO, REASONS, STATEMENTS } from './statements.ts'

/** A test of this folder: `[tag] [tag] what it proves`. */
export interface NamedTest {
  file: string
  title: string
}

/** Tags of a title: statements, `fails:n`, `paho3:name`. */
export function tagsOf(title: string): string[] {
  return [...title.matchAll(/\[((?:v3:)?MQTT-[\d.]+-\d+|fails:\d+|paho[35]:\w+)\]/g)].map(([, tag]) => tag!)
}

/** A title without its tags. */
export function plainTitle(title: string): string {
  return title.replaceAll(/\[[^\]]*\] /g, '')
}

/** Every tag that is allowed in a title. */
export function knownTags(): Set<string> {
  return new Set([
    ...STATEMENTS.map(({ id }) => id),
    ...OFTEN_FAILED.map((_, index) => `fails:${index + 1}`),
    ...(['paho3', 'paho5'] as const).flatMap((suite) => PAHO[suite].map((name) => `${suite}:${name}`)),
  ])
}

/** Lists the tests by parsing their sources, which requires every title to be a plain string literal. */
export function listTests(folder: string): NamedTest[] {
  const files = readdirSync(folder).filter((file) => file.endsWith('.test.ts') && file !== 'statements.test.ts')
  return files.toSorted().flatMap((file) => {
    const source = readFileSync(`${folder}/${file}`, 'utf8')
    const calls = source.matchAll(/\btest(?:\.\w+)?\(\s*(?:'((?:[^'\\]|\\.)*)'|"((?:[^"\\]|\\.)*)"),/g)
    return [...calls].map(([, single, double]) => ({ file, title: single ?? double! }))
  })
}

/** Renders docs/reference/conformance.md. */
export function render(tests: readonly NamedTest[]): string {
  return [INTRODUCTION, summary(tests), ...[...new Set(Object.values(REASONS))].map(untestedItem), '', TITLES, ''].join(
    '\n',
  )
}

const INTRODUCTION = `# MQTT conformance

FlockMQ supports MQTT 3.1, 3.1.1 and 5.0. This page says what FlockMQ does where the specification leaves a choice, and where it can depart from it.
The project wrote its conformance tests itself, so they are not a certification.

## Where the specification leaves a choice

| Subject | FlockMQ's behaviour |
| --- | --- |
| Control characters and non-characters | Accepted in all strings. The tenant setting \`rejectControlCharacters\` refuses them in client ids, user names, topics and filters. |
| Protocol error (0x82) | A value other than 0 or 1 in a boolean property, a repeated property, packet identifier 0, an empty topic, a missing topic filter, or a reason code that the packet may not carry. |
| Malformed packet (0x81) | Any other parse error, a wildcard in a topic name, an invalid topic filter, or DUP with QoS 0. An invalid first byte closes the connection before the rest of the packet arrives. |
| Overlong length encoding | Refused in MQTT 5.0. Accepted in 3.x, because small clients often reserve four bytes. |
| MQTT 3.1 | Unused connect flags are ignored, a flagged user name or password may be missing at the end of CONNECT, and SUBSCRIBE, UNSUBSCRIBE and PUBREL may carry DUP. |
| Refused CONNECT | MQTT 5.0 gets a CONNACK with the reason. MQTT 3.x gets a return code for a lasting cause, such as bad credentials. For a temporary cause or a malformed CONNECT it is closed without one, because many clients never reconnect after a return code. |
| Unknown protocol | An unknown level gets return code 1, or 0x84 from level 6 on. An unknown protocol name closes the connection without a CONNACK. |
| Shared subscriptions | \`$share/{group}/{filter}\` and the ordered \`$oshare/{group}/{filter}\` work in every version. They cannot be nested. |
| Overlapping subscriptions | A client gets one copy, with the highest QoS and all subscription identifiers. The tenant setting \`overlappingSubscriptions\` can select one copy per identifier. |
| Very large packets | More than 65,535 filters or 16,384 user properties in a packet other than PUBLISH are refused with 0x97. |

## Departures

FlockMQ departs from the specification in these cases.

| Case | FlockMQ's behaviour | Statement |
| --- | --- | --- |
| A QoS 2 packet id is reused before its PUBREL, in a persistent session | If the topic or payload differs, the PUBLISH is a new message and is delivered. A client that has lost its own state would otherwise lose that message. | MQTT-4.3.3-10 in 5.0, MQTT-4.3.3-2 in 3.1.1 |
| A declared group [requires acknowledgements](../applications/groups.md#required-acknowledgements) | It sends every message at QoS 1, even if it was published at QoS 0 or its member had subscribed at QoS 0 earlier. | MQTT-3.8.4-8 and MQTT-4.8.2-3 in 5.0, MQTT-3.8.4-6 in 3.1.1 |
| A newer message overtakes a retained one, beyond the [bound on waiting](../start/exceptions.md#the-last-retained-message-wins) | The retained message is not sent, because the subscriber would end on the older value. | MQTT-3.3.1-9 in 5.0, MQTT-3.3.1-6 in 3.1.1 |
| The broker itself has paused a client's reads | That time does not count against the keep-alive. A ping behind [too much unread input](../operations/tenants.md#quotas) gets its response only when its turn comes. | MQTT-3.1.2-22 in 5.0, MQTT-3.1.2-24 in 3.1.1 |
| A queue or a quota is full | Accepted messages can be [dropped](../start/exceptions.md#messages-that-are-dropped-on-purpose), also at QoS 1 and 2. | MQTT-4.5.0-1 |

The [exceptions to the guarantees](../start/exceptions.md) list what else can happen when a node fails.

## Coverage

The tests send raw packets to a complete broker over TCP and WebSocket, with a client that shares no code with it. \`npm run conformance:mutations\` checks the tests themselves: it plants one-line bugs, each of which must make a named test fail.
`

const TITLES = `The tests also cover ${OFTEN_FAILED.length} common broker mistakes, ${PAHO.paho5.length} scenarios of Eclipse Paho's interoperability suite for 5.0, and ${PAHO.paho3.length} for 3.1.1.
Each test's title names the statements that it checks, so search \`test/clients/conformance\` for an id such as MQTT-3.1.0-1. \`npm run conformance:table\` runs the tests and regenerates this page.`

function summary(tests: readonly NamedTest[]): string {
  const tested = STATEMENTS.filter(({ id }) => !(id in REASONS)).length
  const reasons = STATEMENTS.length - tested
  return `The specifications have ${STATEMENTS.length} numbered requirements, called *statements*, and ${tests.length} tests check ${tested} of them. A broker test cannot check the other ${reasons}:\n`
}

function untestedItem(reason: string): string {
  return `- ${statementIds(Object.keys(REASONS).filter((id) => REASONS[id] === reason))}: ${reason}`
}

/** Lists the statements among the tags by version, or once if both versions have the same ids. */
function statementIds(tags: readonly string[]): string {
  const five = tags.filter((tag) => tag.startsWith('MQTT-'))
  const three = withPrefix(tags, 'v3:')
  if (five.join() === three.join()) return five.join(', ')
  return Object.entries({ '5.0': five, '3.1.1': three })
    .filter(([, names]) => names.length > 0)
    .map(([version, names]) => `${version}: ${names.join(', ')}`)
    .join('; ')
}

/** Returns the tags that have a prefix, without it. */
function withPrefix(tags: readonly string[], prefix: string): string[] {
  return tags.filter((tag) => tag.startsWith(prefix)).map((tag) => tag.slice(prefix.length))
}
