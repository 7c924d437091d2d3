/** Collects the facts of a build's interface. The same code runs against the release and against the current build. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ANY_PORTS, type RunOptions } from '../modules/cli/run-cli.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { CONNECTOR, PASSWORD } from './administration.ts'
import { Client } from './client.ts'
import { declaredFields, type Facts, fieldsOf, type Schema } from './facts.ts'
import type { Installation } from './installation.ts'
import { isFirst, type Release } from './release.ts'

const TOKEN = 'a-sample-token-of-more-than-32-characters'
const TENANT = '/tenants/default'
const REPEAT_MS_MAX = 45_000

/** GET routes below `/api/v1`. */
const QUERIES = [
  ...['/status', '/members', '/services', '/ranges', '/ranges/inbox-1', '/stores', '/balancers', '/gates'],
  ...['/settings', '/tenants', '/top', '/rebalance', '/traffic', '/log-level', '/drain/n1', '/decommission/n1'],
  ...['/retained', '/retained/message?topic=a/b', '/settings', '/quotas', '/sessions', '/sessions/online']
    .concat('/sessions/offline', '/sessions/online/subscriptions', '/explain?topic=a/b', '/traces', '/top')
    .map((path) => `${TENANT}${path}`),
]
/** Commands that change nothing. They run with `--json`. */
const READING_COMMANDS = [
  ...['status', 'members', 'members show n1', 'services', 'sessions', 'sessions show online', 'subs online'],
  ...['explain a/b', 'traces', 'top', 'tenants', 'retained', 'retained get a/b', 'ranges', 'ranges explain inbox-1'],
  ...[
    'stores',
    'balancers',
    'rebalance --dry-run',
    'log-level',
    'gates',
    'settings default',
    'quotas default',
    'traffic',
  ],
  ...['sub -t a/b -C 1'],
]
/** These run once, in this order, with `--json`. */
const CHANGING_COMMANDS = [
  ...[
    'pub -t c -m text -q 1',
    'retained set c text',
    'retained clear c',
    'subs add offline c',
    'subs remove offline c',
  ],
  ...['kick online', 'sessions end offline', 'sessions expire --idle 86400', 'drain n1 --cancel'],
]

/** The GET routes that the first release lacks. */
const LATER_QUERIES = [
  ...['/whoami', '/tokens', '/bans', '/audit', '/connectors'],
  ...['/users', '/users/alice', '/users/alice/access?action=publish&topic=a', '/roles', '/roles/sensor', '/bans']
    .concat('/connectors', '/connectors/hook')
    .map((path) => `${TENANT}${path}`),
]
/** The commands that it lacks. They run once, in this order, with `--json`. `_` is a space within an argument. */
const LATER_COMMANDS: readonly [command: string, input?: string][] = [
  ['roles set sensor allow_publish_a'],
  ['users add alice --role sensor --stdin', PASSWORD],
  ['users test alice publish a'],
  ['tokens create reader --role read'],
  ['bans add client banned --for 1h --reason floods'],
  ['bans add user banned --all-tenants'],
  ['connectors create hook', JSON.stringify(CONNECTOR)],
  ['connectors pause hook'],
  ['users'],
  ['roles'],
  ['tokens'],
  ['bans'],
  ['audit'],
  ['connectors'],
]

interface Operation {
  'x-role'?: string
  parameters?: { name: string; in: string; required?: boolean; schema: Schema }[]
  requestBody?: { content: Record<string, { schema: Schema }> }
  responses: Record<string, { content?: Record<string, { schema: Schema }> }>
}

export class Probe {
  readonly #facts: Facts = new Map()
  readonly #flockmq: Installation
  readonly #scratch: string
  readonly #data: string
  readonly #expected: Facts | null

  /** @param expected the recorded facts; null while they are recorded */
  constructor(flockmq: Installation, scratch: string, expected: Facts | null) {
    this.#flockmq = flockmq
    this.#scratch = scratch
    this.#data = join(scratch, 'data')
    this.#expected = expected
  }

  /**
   * @param release the probe uses only what this release has
   * @param eventTypes an event plugin subscribes to these, and the node refuses to start if it does not know one
   */
  async run(release: Release, eventTypes: readonly string[]): Promise<Facts> {
    const { scripts, bin, exports } = this.#flockmq.manifest
    for (const [name, entries] of Object.entries({ scripts, bin, exports }))
      this.#add(`package ${name}`, Object.keys(entries))
    await Promise.all([this.#commandsAndFlags(), this.#withoutNode()])

    const events = join(this.#scratch, 'events.jsonl')
    const plugin = join(this.#scratch, 'events.mjs')
    writeFileSync(plugin, eventPlugin(eventTypes, events))
    // Without these limits, the offline session would have no time of expiry, and no queue a limit or a fill to show.
    const limits = ['tenants.default.sessionExpirySecondsMax=604800', 'tenants.default.queueMessagesMax=10000']
    const node = await this.#flockmq.start(this.#data, ['node.name=n1', `plugins.events=${plugin}`, ...limits])
    await node.ready()
    await this.#populate(node)
    await this.#declaredRoutes(node)
    const others = ['/healthz', '/readyz', '/api/docs', `/api/v1${TENANT}/sessions/unknown`, `/api/v1${TENANT}/explain`]
    await this.#responses(node, [...others, ...QUERIES.map((query) => `/api/v1${query}`)])
    if (!isFirst(release)) await this.#administration(node)
    await this.#metrics(node)
    await this.#commandOutput()
    await this.#exitCode('stop', ['stop', '--data', this.#data])
    this.#add('exit-code start, when stopped', [String((await node.ended).code)])
    for (const line of readFileSync(events, 'utf8').trimEnd().split('\n')) {
      const event = JSON.parse(line)
      this.#add(`event ${event.type}`, fieldsOf(event))
    }
    this.#add('json check', await this.#json(['check', this.#data]))
    this.#add('json recover', await this.#json(['recover', this.#data, '--all']))
    await this.#variables()
    return this.#facts
  }

  #add(subject: string, facts: readonly string[]): void {
    this.#facts.set(subject, [...new Set([...(this.#facts.get(subject) ?? []), ...facts])])
  }

  /** Some fields appear only after a periodic update. So this repeats `read` while recorded facts are missing. */
  async #observe(subject: string, read: () => Promise<string[]>): Promise<void> {
    const complete = () =>
      (this.#expected?.get(subject) ?? []).every((fact) => this.#facts.get(subject)!.includes(fact))
    for (const deadline = performance.now() + REPEAT_MS_MAX; ; await delay(250)) {
      this.#add(subject, await read())
      if (complete() || performance.now() > deadline) return
    }
  }

  /** The completion script for fish lists every command, flag and choice, one per line. */
  async #commandsAndFlags(): Promise<void> {
    const script = await this.#flockmq.output(['completion', 'fish'])
    for (const [, path, rest] of script.matchAll(/^complete .*?__flockmq_at '\\''(.*?)'\\''' (.*?)(?: -d .*)?$/gm)) {
      const [long, short] = [/-l (\S+)/, /(?:^| )-s (\S+)/].map((pattern) => pattern.exec(rest!)?.[1])
      const words = /-a '?([^']+)/.exec(rest!)?.[1]?.split(' ') ?? []
      const flag = `--${long}${/ -r\b/.test(rest!) ? '=VALUE' : ''}`
      const facts = long
        ? [flag, ...(short ? [`-${short}/--${long}`] : []), ...words.map((w) => `--${long}=${w}`)]
        : words
      this.#add(`command ${`flockmq ${path}`.trim()}`, facts)
    }
  }

  async #exitCode(what: string, args: readonly string[], options?: RunOptions): Promise<void> {
    this.#add(`exit-code ${what}`, [String((await this.#flockmq.run(args, options)).code)])
  }

  async #withoutNode(): Promise<void> {
    const data = ['--data', this.#data]
    await this.#exitCode('--version', ['--version'])
    await this.#exitCode('--help', ['--help'])
    await this.#exitCode('unknown command', ['no-such-command'])
    await this.#exitCode('unknown flag', ['status', ...data, '--no-such-flag'])
    await this.#exitCode('config check, unknown key', ['config', 'check', '--set', 'no.such.key=1'])
    await this.#exitCode('status, no node', ['status', ...data])
    await this.#exitCode('stop, no node', ['stop', ...data])
    await this.#exitCode('check, no data directory', ['check', this.#data])
    await this.#exitCode('passwd', ['passwd', join(this.#scratch, 'users.yml'), 'alice', '--stdin'], {
      input: 'secret\n',
    })
    this.#add('json config print', await this.#json(['config', 'print']))
  }

  /** Gives the node something of everything, so that no list is empty. */
  async #populate(node: NodeProcess): Promise<void> {
    await node.call('POST', `${TENANT}/traces`, { client: 'online' })
    await node.call('PUT', '/traffic/gold', { tag: 'premium' })
    const offline = await Client.connect(node.mqttPort, 'offline')
    for (const filter of ['a/#', '$share/group/a/#']) await offline.subscribe(filter, 1)
    await offline.disconnect()
    const will = { topic: 'will', payload: Buffer.from('gone') }
    const online = await Client.connect(node.mqttPort, 'online', { clean: true, will })
    await online.subscribe('a/+', 1)
    const properties = {
      messageExpiryInterval: 3_600,
      payloadFormatIndicator: true,
      contentType: 'text/plain',
      responseTopic: 'reply',
      correlationData: Buffer.from('1'),
      userProperties: { name: 'value' },
    }
    await online.publish('a/b', 'text', { retain: true, properties })
    online.send({ cmd: 'puback', messageId: (await online.next('publish')).messageId! })
    // Keeps the client busy, so that `top` lists it.
    const pings = setInterval(() => (online.closed ? clearInterval(pings) : online.send({ cmd: 'pingreq' })), 100)
    // Lets the periodic statistics catch up. With recorded facts, `#observe` waits for them instead.
    if (this.#expected === null) await delay(6_000)
  }

  async #declaredRoutes(node: NodeProcess): Promise<void> {
    const document = (await (await node.fetch('GET', '/api/docs/openapi.json')).json()) as {
      paths: Record<string, Record<string, Operation>>
    }
    const content = (types: Record<string, { schema: Schema }> = {}, name: string, isInput: boolean) =>
      Object.entries(types).flatMap(([type, { schema }]) => [
        `${name}:${type}`,
        ...declaredFields(schema, name, isInput),
      ])
    for (const [path, operations] of Object.entries(document.paths)) {
      for (const [method, operation] of Object.entries(operations)) {
        this.#add(`route ${method.toUpperCase()} ${path}`, [
          `role=${operation['x-role'] ?? 'none'}`,
          ...(operation.parameters ?? []).flatMap(({ name, in: place, required, schema }) => [
            ...declaredFields(schema, `${place}.${name}`, true),
            ...(required ? [] : [`${place}.${name}:optional`]),
          ]),
          ...content(operation.requestBody?.content, 'body', true),
          ...Object.entries(operation.responses).flatMap(([status, each]) => content(each.content, status, false)),
        ])
      }
    }
  }

  async #administration(node: NodeProcess): Promise<void> {
    const data = ['--data', this.#data]
    for (const [command, input = ''] of LATER_COMMANDS) {
      const args = command.split(' ').map((word) => word.replaceAll('_', ' '))
      this.#add(`json ${command}`, await this.#json([...args, ...data], { input }))
    }
    await this.#responses(
      node,
      LATER_QUERIES.map((query) => `/api/v1${query}`),
    )
    const file = join(this.#scratch, 'cluster.backup')
    this.#add('json backup', await this.#json(['backup', file, ...data]))
    this.#add('json backup verify', await this.#json(['backup', 'verify', file]))
    this.#add('json restore', await this.#json(['restore', file, '--dry-run', '--on-conflict', 'skip', ...data]))
  }

  async #responses(node: NodeProcess, paths: readonly string[]): Promise<void> {
    for (const path of paths) {
      await this.#observe(`response ${path}`, async () => {
        const response = await node.fetch('GET', path)
        const body = await response.text()
        const isJson = response.headers.get('content-type')?.includes('json')
        return [`status=${response.status}`, ...(isJson ? fieldsOf(JSON.parse(body)) : [])]
      })
    }
  }

  async #metrics(node: NodeProcess): Promise<void> {
    await this.#observe('metrics exposed', async () => {
      const families = (await (await node.fetch('GET', '/metrics')).text()).split(/^# TYPE /m).slice(1)
      return families.flatMap((family) => {
        const [name, type] = family.split(/\s/, 2)
        const labels = [...family.matchAll(/[{,](\w+)="/g)].map(([, label]) => `${name}{${label}}`)
        return [`${name}:${type}`, ...labels]
      })
    })
  }

  async #json(args: readonly string[], options?: RunOptions): Promise<string[]> {
    const { code, stdout, stderr } = await this.#flockmq.run([...args, '--json'], options)
    if (stdout === '') throw new Error(`"${args.join(' ')} --json" printed nothing, and exited with ${code}: ${stderr}`)
    return [`exit=${code}`, ...fieldsOf(JSON.parse(stdout))]
  }

  async #commandOutput(): Promise<void> {
    const read = (command: string) => this.#json([...command.split(' '), '--data', this.#data])
    // Two workers share one iterator.
    const queue = READING_COMMANDS.values()
    const worker = async () => {
      for (const command of queue) await this.#observe(`json ${command}`, () => read(command))
    }
    await Promise.all([worker(), worker()])
    for (const command of CHANGING_COMMANDS) this.#add(`json ${command}`, await read(command))
    await this.#exitCode('start, data directory in use', ['start', '--data', this.#data, ...ANY_PORTS])
    await this.#exitCode('sessions show, unknown client', ['sessions', 'show', 'unknown', '--data', this.#data])
  }

  /** The variables that are no configuration keys. The node waits for two more nodes, so it is not ready. */
  async #variables(): Promise<void> {
    const file = join(this.#scratch, 'flockmq.yml')
    writeFileSync(file, `api:\n  token: ${TOKEN}\ncluster:\n  expect: 3\n`)
    const node = await this.#flockmq.start(join(this.#scratch, 'waiting'), [], { env: { FLOCKMQ_CONFIG: file } })
    this.#add('variable FLOCKMQ_CONFIG', [`status=${(await node.fetch('GET', '/api/v1/status')).status}`])
    const env = { FLOCKMQ_API_URL: node.api, FLOCKMQ_API_TOKEN: TOKEN }
    const { stdout } = await this.#flockmq.run(['status', '--json'], { env })
    this.#add('variable FLOCKMQ_API_URL and FLOCKMQ_API_TOKEN', fieldsOf(JSON.parse(stdout).details.version))
    await this.#exitCode('status, not ready', ['status'], { env })
    await node.kill()
  }
}

function eventPlugin(types: readonly string[], file: string): string {
  return `import { appendFileSync } from 'node:fs'
    export default {
      types: ${JSON.stringify(types)},
      report: (event) => appendFileSync(${JSON.stringify(file)}, JSON.stringify(event) + '\\n'),
    }`
}
