import { createHash } from 'node:crypto'
import * as fc from 'fast-check'

/** A small mosquitto installation, and the clients that use it. */
export interface Scenario {
  /** The text of each file by name, including `mosquitto.conf`. */
  files: Record<string, string>
  listeners: { port: number; isWebSocket: boolean }[]
  /** The port of the broker that the bridge connects to, or null without a bridge. */
  remotePort: number | null
  logins: Login[]
  /** Random numbers, from which each accepted client's subscriptions and messages are chosen. */
  plans: Plan[]
}

export interface Login {
  listener: number
  version: 3 | 4 | 5
  username?: string
  password?: string
}

export interface Plan {
  /** Selects one of the accepted logins. */
  choice: number
  clientId: string
  filter: string
  /** True if the client has a persistent session, and is offline while the others publish. */
  isOffline: boolean
  willTopic: string
}

/** Every ACL allows these topics and every bridge forwards them. They mark the end of the other messages. */
export const SYNC = '$sync'

const CLIENT_IDS = ['c0', 'c/1', 'c2', 'c3', 'c+4', 'c5']
const USERS = ['ann', 'site/bob', 'cy d', '/dev', 'e+']
export const TOPICS = [
  'a',
  'a/b',
  'a/b/c',
  'a/x/c',
  'b',
  'b/c',
  'l',
  'l/a/b',
  'l/b',
  'r',
  'r/a/b',
  'r/b',
  '/a',
  '$x/a',
].concat(['u/ann', 'u/site/bob', 'u/bob', 'u/cy d', 'id/c0', 'id/c/1', 'id/c2'])
const FILTERS = ['#', '#', 'a/#', 'a/+', 'a/b', 'a/+/c', 'a/b/+', 'b/#', '+/b', '+']

/** Returns the scenario of a seed. `ports` has four free ports, and `directory` is where the files will be. */
export async function generate(seed: number, ports: readonly number[], directory: string): Promise<Scenario> {
  const numbers = await fc.sample(fc.noBias(fc.nat(1_000_000)), { seed, numRuns: 1_000 })
  const below = (count: number) => numbers.pop()! % count
  const pick = <Item>(items: readonly Item[]) => items[below(items.length)]!
  const some = <Item>(min: number, max: number, make: (index: number) => Item) =>
    Array.from({ length: min + below(max - min + 1) }, (_, index) => make(index))
  const files: Record<string, string> = {}
  const remotePort = below(3) > 0 ? ports[3]! : null

  const rule = (keyword: string, filters: readonly string[]) =>
    `${keyword} ${pick(['', 'read ', 'write ', 'readwrite ', 'readwrite ', 'deny '])}${pick(filters)}`
  const topics = (min: number) => some(min, 3, () => rule('topic', [...FILTERS, 'u/#', '$x/#']))
  const acl = () => [
    '# rules',
    ...topics(0),
    ...some(0, 4, () => [`user ${pick([...USERS, 'eve'])}`, ...topics(1)]).flat(),
    ...some(0, 2, () => rule('pattern', ['u/%u', 'id/%c', '+/%u', 'a/#', '#'])),
    ...(remotePort === null ? [] : [`pattern readwrite ${SYNC}/#`]),
  ]
  const passwords = () => some(0, 6, () => `${pick(USERS)}:${hash(pick(['one', 'one', 'two']))}`)
  const file = (directive: string, make: () => string[]) => {
    const name = `${directive}-${below(2)}`
    files[name] ??= `${make().join(pick(['\n', '\n', '\r\n']))}\n`
    return `${directive} ${directory}/${name}`
  }
  const policy = () => [
    ...pick([[], ['allow_anonymous false'], ...Array<string[]>(3).fill(['allow_anonymous true'])]),
    ...(below(3) > 0 ? [file('password_file', passwords)] : []),
    ...(below(3) > 0 ? [file('acl_file', acl)] : []),
  ]

  const perListener = below(2) === 0
  const lines = perListener ? ['per_listener_settings true'] : policy()
  const listeners = some(1, 3, (index) => ({ port: ports[index]!, isWebSocket: index > 0 && below(3) === 0 }))
  for (const { port, isWebSocket } of listeners) {
    lines.push(`listener ${port} 127.0.0.1`, ...(isWebSocket ? ['protocol websockets', 'socket_domain ipv4'] : []))
    if (perListener) lines.push(...policy())
  }
  if (remotePort !== null) {
    const prefixes = ['', '', '', ' l/ r/', ' "" r/', ' l/ ""', ' l/']
    lines.push(
      `connection up${pick(['', ' # to the hub'])}`,
      `address 127.0.0.1:${remotePort}`,
      `bridge_protocol_version ${pick(['mqttv311', 'mqttv50'])}`,
      'restart_timeout 1',
      ...some(1, 4, () => `topic ${pick(FILTERS)} ${pick(['in', 'out', 'both'])} ${below(3)}${pick(prefixes)}`),
      `topic ${SYNC}/in in 1`,
      `topic ${SYNC}/out out 1`,
    )
  }
  files['mosquitto.conf'] = `${lines.join('\n')}\n`

  const credentials: Pick<Login, 'username' | 'password'>[] = [
    {},
    { username: '' },
    { username: '', password: '' },
    { username: '', password: 'one' },
    { username: 'ann' },
    { username: 'ann', password: '' },
    { username: 'bob', password: 'one' },
    { username: 'default/ann', password: 'one' },
    { username: 'eve', password: 'one' },
    ...USERS.flatMap((username) => ['one', 'two'].map((password) => ({ username, password }))),
  ]
  const logins = listeners.flatMap((_, listener): Login[] => [
    { listener, version: 5, password: 'one' },
    ...credentials.map((each) => ({ listener, version: pick([3, 4, 5] as const), ...each })),
  ])
  const plans = CLIENT_IDS.map((clientId, index) => ({
    choice: below(1_000),
    clientId,
    filter: index < 2 ? '#' : pick([...FILTERS, '$x/#', `$share/g${index}/#`]),
    isOffline: index === 3,
    willTopic: pick(TOPICS),
  }))
  return { files, listeners, remotePort, logins, plans }
}

/** Returns a hash in the format of mosquitto 1, which is the cheapest to check. */
function hash(password: string): string {
  const salt = Buffer.from('twelve bytes')
  return `$6$${salt.toString('base64')}$${createHash('sha512').update(password).update(salt).digest('base64')}`
}
