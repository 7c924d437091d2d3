/** Tests a real broker process with Debian's Mosquitto clients, and with Mosquitto itself as a bridge. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { freePorts } from '../../support/free-ports.ts'
import { until } from '../../support/wait.ts'
import { hasMosquitto, hasMosquittoBroker, Program } from './programs.ts'

describe.skipIf(!hasMosquitto)('mosquitto clients (skipped where mosquitto-clients is not installed)', () => {
  let broker: TestBroker
  const running: Program[] = []

  beforeAll(async () => {
    broker = await startBroker({ process: true })
  })
  afterAll(() => broker.stop())
  afterEach(() => {
    for (const program of running.splice(0)) program.child.kill('SIGKILL')
  })

  function start(name: 'pub' | 'sub' | 'rr', args: readonly string[], input = ''): Program {
    const program = new Program(`mosquitto_${name}`, ['-h', '127.0.0.1', '-p', `${broker.port}`, ...args], input)
    running.push(program)
    return program
  }

  async function publish(...args: string[]): Promise<void> {
    expect(await start('pub', args).end()).toBe(0)
  }

  /** Starts a mosquitto_sub and waits for its SUBACK. */
  async function subscribe(...args: string[]): Promise<Program> {
    const program = start('sub', ['-d', '-F', 'message %q %r %t %p', ...args])
    await program.line(/received SUBACK/)
    return program
  }

  for (const version of ['mqttv31', 'mqttv311', 'mqttv5']) {
    test(`publishes and subscribes at each QoS, ${version}`, async () => {
      const topic = `each/${version}`
      const subscriber = await subscribe('-V', version, '-t', `${topic}/#`, '-q', '2')
      for (const qos of ['0', '1', '2']) {
        await publish('-V', version, '-t', `${topic}/${qos}`, '-q', qos, '-m', `qos ${qos}`)
        await subscriber.line(new RegExp(`^message ${qos} 0 ${topic}/${qos} qos ${qos}$`))
      }
    })
  }

  test('a large message arrives whole', async () => {
    const subscriber = await subscribe('-V', 'mqttv5', '-t', 'large', '-q', '1')
    await publish('-V', 'mqttv5', '-t', 'large', '-q', '1', '-m', 'x'.repeat(100_000))
    expect(await subscriber.line(/^message 1 0 large x{100000}$/)).toBeTruthy()
  })

  test('a retained message is delivered to a later subscriber and can be cleared', async () => {
    await publish('-t', 'retained/a', '-q', '1', '-r', '-m', 'kept')
    const first = await subscribe('-t', 'retained/#', '-q', '1')
    await first.line(/^message 1 1 retained\/a kept$/)
    await publish('-t', 'retained/a', '-q', '1', '-r', '-n')
    await first.line(/^message 1 0 retained\/a $/)
    await publish('-t', 'retained/b', '-q', '1', '-r', '-m', 'marker')
    const second = await subscribe('-t', 'retained/#', '-q', '1')
    expect(await second.line(/^message/)).toBe('message 1 1 retained/b marker')
  })

  test('the will is published for a killed client, but not after a clean disconnect', async () => {
    const watcher = await subscribe('-t', 'will/#', '-q', '1')
    const will = (name: string) => ['--will-topic', `will/${name}`, '--will-payload', 'gone', '--will-qos', '1']
    // This client disconnects cleanly after its first message.
    const leaver = await subscribe('-t', 'last', '-C', '1', ...will('leaver'))
    await publish('-t', 'last', '-m', 'x')
    expect(await leaver.end()).toBe(0)
    const killed = await subscribe('-t', 'other', ...will('killed'))
    killed.child.kill('SIGKILL')
    await watcher.line(/^message 1 0 will\/killed gone$/)
    expect(watcher.lines.filter((line) => line.includes('leaver'))).toEqual([])
  })

  for (const [version, expiry] of [
    ['mqttv311', []],
    ['mqttv5', ['-x', '60']],
  ] as const) {
    test(`a persistent session gets what was published meanwhile, ${version}`, async () => {
      const topic = `kept/${version}`
      const session = ['-V', version, ...expiry, '-i', `kept-${version}`, '-c', '-t', topic, '-q', '2']
      expect(await start('sub', [...session, '-E']).end()).toBe(0)
      for (const qos of ['1', '2']) await publish('-V', version, '-t', topic, '-q', qos, '-m', `qos ${qos}`)
      const again = start('sub', [...session, '-C', '2', '-F', 'message %q %p'])
      expect(await again.end()).toBe(0)
      expect(again.lines.filter((line) => line.startsWith('message'))).toEqual(['message 1 qos 1', 'message 2 qos 2'])
    })
  }

  test('mosquitto_rr gets the answer to its request', async () => {
    const responder = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { protocolVersion: 5 })
    await responder.subscribeAsync('request', { qos: 1 })
    responder.on('message', (_topic, payload, packet) => {
      const { responseTopic, correlationData } = packet.properties!
      void responder.publishAsync(responseTopic!, `answer to ${payload}`, {
        qos: 1,
        properties: { correlationData: correlationData! },
      })
    })
    const requester = start('rr', ['-V', 'mqttv5', '-t', 'request', '-e', 'response', '-q', '1', '-m', 'question'])
    await requester.line(/^answer to question$/)
    expect(await requester.end()).toBe(0)
    await responder.endAsync()
  })

  test('a shared subscription spreads messages over its members', async () => {
    const members = [
      await subscribe('-t', '$share/g/shared', '-q', '1'),
      await subscribe('-t', '$share/g/shared', '-q', '1'),
    ]
    const lines = Array.from({ length: 20 }, (_, i) => `m${i}`)
    const publisher = start('pub', ['-t', 'shared', '-q', '1', '-l'], `${lines.join('\n')}\n`)
    expect(await publisher.end()).toBe(0)
    // The shares depend on how fast each member acknowledges.
    const received = () => Promise.all(members.map((member) => member.matching(/^message/, 1)))
    await until(async () => expect((await received()).flat()).toHaveLength(20))
    const got = await received()
    expect(
      got
        .flat()
        .map((line) => line.split(' ').at(-1))
        .toSorted(),
    ).toEqual(lines.toSorted())
  })

  test.skipIf(!hasMosquittoBroker)(
    'a Mosquitto bridge delivers each message once on both sides, and retains it on both',
    async () => {
      const [port] = await freePorts(1)
      const directory = mkdtempSync(join(tmpdir(), 'flockmq-bridge-'))
      const lines = [
        `listener ${port} 127.0.0.1`,
        ...['allow_anonymous true', 'log_dest stdout', 'log_type all'],
        ...['connection flockmq', `address 127.0.0.1:${broker.port}`, 'topic bridged/# both 1'],
      ]
      writeFileSync(join(directory, 'mosquitto.conf'), `${lines.join('\n')}\n`)
      const bridge = new Program('mosquitto', ['-c', join(directory, 'mosquitto.conf')])
      running.push(bridge)
      await bridge.line(/Received SUBACK/)
      const there = ['-p', `${port}`]
      const remote = await subscribe(...there, '-t', 'bridged/#', '-q', '1')
      const local = await subscribe('-t', 'bridged/#', '-q', '1')
      await publish(...there, '-t', 'bridged/there', '-q', '1', '-r', '-m', 'x')
      await local.line(/^message 1 0 bridged\/there x$/)
      await publish('-t', 'bridged/here', '-q', '1', '-r', '-m', 'y')
      await remote.line(/^message 1 0 bridged\/here y$/)
      // A message looped back by the bridge would arrive before this marker.
      await publish('-t', 'bridged/end', '-q', '1', '-m', 'z')
      for (const program of [remote, local]) await program.line(/^message 1 0 bridged\/end z$/)
      const came = (program: Program) => program.lines.filter((line) => line.startsWith('message'))
      expect(came(remote).map((line) => line.split(' ').at(-1))).toEqual(['x', 'y', 'z'])
      expect(came(local).map((line) => line.split(' ').at(-1))).toEqual(['x', 'y', 'z'])
      await (await subscribe(...there, '-t', 'bridged/here', '-q', '1')).line(/^message 1 1 bridged\/here y$/)
      rmSync(directory, { recursive: true })
    },
  )

  test('properties of version 5 pass through', async () => {
    const subscriber = start('sub', ['-d', '-V', 'mqttv5', '-t', 'props', '-F', 'message %C %R %P %p'])
    await subscriber.line(/received SUBACK/)
    const property = (...words: string[]) => ['-D', 'publish', ...words]
    await publish(
      ...['-V', 'mqttv5', '-t', 'props', '-m', 'x', ...property('content-type', 'text/plain')],
      ...[...property('response-topic', 'reply'), ...property('user-property', 'a', 'b')],
    )
    await subscriber.line(/^message text\/plain reply a:b x$/)
  })
})
