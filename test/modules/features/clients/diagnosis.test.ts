/** "Why does my device not work?" Each answer takes one command, on another node than the client's. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import mqtt, { type IClientOptions } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { builtMain } from '../../../support/build.ts'
import { Fleet } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { until } from '../../../support/wait.ts'

const fleet = new Fleet()
let asked: NodeProcess
let used: NodeProcess
const secrets = new Map<string, string>()

beforeAll(async () => {
  ;[asked, used] = (await fleet.star(2, ['--set', 'plugins.auth=builtin'])) as [NodeProcess, NodeProcess]
  await fleet.gatesOpen()
  for (const [tenant, user] of [
    ['default', 'dev'],
    ['acme', 'alice'],
  ] as const) {
    await asked.runUntilOk('roles', 'set', 'device', 'allow both public/#', '--tenant', tenant)
    const { stdout } = await asked.runUntilOk(
      'users',
      'add',
      user,
      '--role',
      'device',
      '--generate',
      '--tenant',
      tenant,
    )
    secrets.set(user, /fmq\w{24}/.exec(stdout)![0])
  }
  await until(async () =>
    (await connect('first', { username: 'acme/alice', password: secrets.get('alice')! })).endAsync(),
  )
})

afterAll(() => fleet.end())

async function connect(clientId: string, options: IClientOptions = {}, node = used) {
  const login = { username: 'dev', password: secrets.get('dev')! }
  const client = await mqtt.connectAsync(node.mqttUrl, { clientId, reconnectPeriod: 0, ...login, ...options }, false)
  return client.on('error', () => {})
}

async function flockmq(...args: string[]): Promise<string> {
  const { stdout, stderr } = await asked.run(...args)
  return stderr + stdout
}

test('a client without a session has its connects and disconnects shown', async () => {
  await (await connect('gone')).endAsync()
  ;(await connect('gone')).stream.destroy()
  await until(async () => {
    const { code, stderr } = await asked.run('sessions', 'show', 'gone')
    expect(code).toBe(1)
    expect(stderr.split('\n').map((line) => line.replace(/^.* ago +\S+ +/, ''))).toEqual([
      'flockmq: There is no session of client "gone". These are its recent events:',
      expect.stringMatching(/^WHEN/),
      expect.stringMatching(/^client.connected +Stayed for/),
      expect.stringMatching(/^client.disconnected +The client sent DISCONNECT \[user dev, address 127.0.0.1/),
      expect.stringMatching(/^client.connected/),
      expect.stringMatching(/^client.disconnected +The network connection was lost/),
      '',
    ])
  })
})

test('the operator learns why a login failed, and the client does not', async () => {
  const logins = {
    unknown: { username: 'nobody', password: 'x' },
    wrong: { username: 'dev', password: 'x' },
    forgetful: { username: 'alice', password: secrets.get('alice')! },
  }
  const refusals = Object.entries(logins).map(async ([clientId, login]) => {
    const client = mqtt.connect(used.mqttUrl, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...login })
    const connack = await new Promise((resolve) => client.on('error', () => {}).on('packetreceive', resolve))
    await client.endAsync(true)
    return connack
  })
  for (const connack of await Promise.all(refusals))
    expect(connack).toMatchObject({ reasonCode: 0x86, properties: { reasonString: 'bad user name or password' } })
  const all = await flockmq('events', '--problems')
  expect(all).toMatch(/ unknown +client.refused .*: tenant default has no such user/)
  expect(all).toMatch(/ wrong +client.refused .*: the password is wrong/)
  expect(all.match(/.*login.tenant-missing.*/g)).toEqual([expect.stringMatching(/ forgetful .*login acme\/alice/)])
  expect(await flockmq('sessions', 'show', 'forgetful')).toContain('login acme/alice')
  expect(await flockmq('events', '--tenant', 'default', '--json')).not.toContain('acme')
})

test('a generated secret in the wrong field is in neither the events nor the log', async () => {
  const secret = secrets.get('alice')!
  const logins: [string, IClientOptions][] = [
    ['swapped', { username: secret, password: 'acme/alice' }],
    ['joined', { username: `acme/alice:${secret}`, password: '' }],
    [secret, { username: 'nobody' }],
  ]
  for (const [clientId, login] of logins) await expect(connect(clientId, login)).rejects.toThrow()
  const events = await flockmq('events', '--problems', '--json')
  for (const clientId of ['swapped', 'joined', '[token]']) expect(events).toContain(`"clientId": "${clientId}"`)
  await until(() => expect(used.output).toContain('swapped'))
  expect(events + used.output).not.toContain(secret)
})

test('doctor names clients that share an id, or whose publishes are denied', async () => {
  expect(await flockmq('doctor')).not.toContain('clients:')
  for (let i = 0; i < 5; i++) {
    const first = await connect('twin', { clean: false })
    const closed = once(first, 'close')
    const second = await connect('twin', { clean: false }, i % 2 === 0 ? asked : used)
    await closed
    await second.endAsync()
  }
  const client = await connect('old')
  await client.publishAsync('private/x', 'x', { qos: 1 })
  await client.endAsync()
  const report = await flockmq('doctor')
  expect(report).toMatch(/warning +clients: Taken over .* client "twin" of tenant default \(5 times, from 127.0.0.1\)/)
  expect(report).toMatch(
    /warning +clients: Publishes denied .* client "old" of tenant default \(once, last to "private\/x"\)/,
  )
})

test('explain names the rules and follows a move, and a refusal appears with its client', async () => {
  const rules = [
    { name: 'move', filter: 'public/old', set: { topic: 'public/new' } },
    { name: 'mute', filter: 'public/muted', drop: true },
    { name: 'valid', filter: 'public/checked', require: 'has(payload.temp)' },
  ]
  const file = join(asked.data, '..', 'rules.json')
  writeFileSync(file, JSON.stringify({ rules }))
  await asked.runUntilOk('rules', 'apply', file)
  const [old, current] = [await connect('reads-old'), await connect('reads-new', { protocolVersion: 5 })]
  await old.subscribeAsync(['public/old', 'public/muted', 'public/checked'])
  await current.subscribeAsync('public/new')
  await until(async () =>
    expect(await flockmq('explain', 'public/old')).toMatch(
      /\nMessage rule "move" moves messages on public\/old to public\/new.\nFILTER.*\npublic\/new +reads-new .* public\/new\n$/,
    ),
  )
  expect(await flockmq('explain', 'public/muted')).toContain(
    'Message rule "mute" drops messages on public/muted.\nNo receiver was found.\n',
  )
  expect(await flockmq('explain', 'public/checked')).toMatch(/"valid" may refuse .*reads-old .*\(some messages\)/s)
  await asked.runUntilOk('settings', 'set', 'default', 'delayedPublish=true')
  expect(await flockmq('explain', '$delayed/5/public/old')).toMatch(/later publishes it to public\/old.*reads-new/s)
  await until(() => expect(current.publishAsync('public/checked', '{}', { qos: 1 })).rejects.toThrow())
  expect(await flockmq('sessions', 'show', 'reads-new')).toMatch(
    /publish.refused +The message does not meet rule "valid" \[topic public\/checked\]/,
  )
  expect(await flockmq('doctor')).toMatch(/clients: Publishes refused by a message rule .* client "reads-new"/)
  await Promise.all([old.endAsync(), current.endAsync()])
})

test('users test names what stops a publish that the roles allow', async () => {
  await asked.runUntilOk('bans', 'add', 'client', 'outlaw')
  const { code, stdout } = await asked.run('users', 'test', 'dev', 'publish', 'public/muted', '--client-id', 'outlaw')
  expect(code).toBe(0)
  expect(stdout.split('\n').slice(1)).toEqual([
    'note: The client cannot connect, because of a client ban.',
    'note: Message rule "mute" drops messages on public/muted.',
    '',
  ])
})

test('sessions show gives the count or the cause of what an offline session has missed', async () => {
  const persistent = (sessionExpiryInterval: number) =>
    ({ protocolVersion: 5, clean: false, properties: { sessionExpiryInterval } }) as const
  for (const [clientId, seconds] of [
    ['sleeper', 3_600],
    ['brief', 1],
  ] as const) {
    const client = await connect(clientId, persistent(seconds))
    await client.subscribeAsync(`public/${clientId}`, { qos: 1 })
    await client.endAsync()
  }
  const shows = (clientId: string, text: string) =>
    until(async () => expect(await flockmq('sessions', 'show', clientId)).toContain(text))
  await shows('sleeper', 'state       offline')
  const publisher = await connect('waker', { protocolVersion: 5 })
  for (let i = 0; i < 3; i++) await publisher.publishAsync('public/sleeper', 'x')
  await publisher.publishAsync('public/sleeper', 'x', { qos: 1, properties: { messageExpiryInterval: 1 } })
  const expiredMs = Date.now() + 2_000
  await shows('sleeper', 'At least 3 messages dropped: QoS 0 is not queued for an offline session')
  await shows('brief', 'The session expired')
  await until('the message has expired', () => Date.now() > expiredMs)
  const returned = await connect('sleeper', persistent(3_600))
  await shows('sleeper', '1 message dropped: the Message Expiry Interval passed')
  await returned.endAsync()
  await shows('sleeper', 'state       offline')
  for (let i = 0; i < 2; i++) await publisher.publishAsync('public/sleeper', 'x', { qos: 1 })
  await (await connect('sleeper', { ...persistent(3_600), clean: true })).endAsync()
  await shows('sleeper', '2 messages dropped: the session ended before its queue was delivered')
  await shows('sleeper', 'A Clean Start discarded the session')
  await publisher.endAsync()
})

test('TLS and WebSocket on the plain port are named, and events can be followed', async () => {
  const args = [await builtMain(), 'events', '--follow', '--limit', '1', '--data', asked.data]
  const follower = spawn(process.execPath, args)
  onTestFinished(() => void follower.kill())
  let followed = ''
  follower.stdout.on('data', (chunk) => (followed += chunk))
  await until('the last event is printed', () => followed !== '')
  await once(connectTls({ host: '127.0.0.1', port: used.mqttPort }), 'error')
  await connect('ws', {}, { mqttUrl: `ws://127.0.0.1:${used.mqttPort}/mqtt` } as NodeProcess).catch(() => {})
  await connect('raw', {}, { mqttUrl: `mqtt://127.0.0.1:${used.port('ws')}` } as NodeProcess).catch(() => {})
  await until(() => expect(followed).toMatch(/handshake.failed +WebSocket handshake failed/))
  expect(followed.match(/The client sent .* expects MQTT: [^(]*\w\b/g)).toEqual([
    'The client sent TLS to a listener that expects MQTT: add a listener of type tls',
    'The client sent WebSocket to a listener that expects MQTT: use listener ws',
  ])
  expect(followed).toContain(`(ws, port ${used.port('ws')})`)
})

test('the events say when a node joined, failed and returned', async () => {
  const changes = async () => {
    const { events } = (await asked.get('/api/v1/events?type=node.changed')) as {
      events: { node: string; detail: Record<string, string> }[]
    }
    return events
      .filter(({ detail }) => detail.member === used.name)
      .map(({ detail }) => detail.reason)
      .reverse()
  }
  await used.kill()
  await until(async () => expect(await changes()).toEqual(['joined', 'unreachable']))
  await used.start()
  await until(async () => expect(await changes()).toEqual(['joined', 'unreachable', 'restarted']))
})
