/** Runs programs that embed the built package, to check what a broker does to its process. */
import { execFile } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { builtMain } from '../../../support/build.ts'

/**
 * Each program ends with `report()`, which prints the signal handlers and the timers that remain. The timers include
 * unreferenced ones, which would not delay the exit but would keep running in a program that continues.
 */
const PRELUDE = `
  import { createHook } from 'node:async_hooks'
  import { once } from 'node:events'
  import { connect, createServer } from 'node:net'
  import { setImmediate as turn } from 'node:timers/promises'
  const timers = new Map()
  createHook({
    init: (id, type) => type === 'Timeout' && timers.set(id, new Error().stack),
    destroy: (id) => timers.delete(id),
  }).enable()
  const before = new Map(process.eventNames().map((name) => [name, process.listenerCount(name)]))
  const { startBroker } = await import('flockmq')
  const added = () => process.eventNames().filter((name) => process.listenerCount(name) > (before.get(name) ?? 0))
  async function report(facts) {
    await turn()
    await turn()
    console.log(JSON.stringify({ ...facts, handlers: added(), timers: [...timers.values()] }))
  }
`

/** Resolves with the program's report once it has exited by itself with code 0, and has left no temporary file. */
async function run(program: string, launcher: string[] = []): Promise<unknown> {
  await builtMain()
  const temporary = mkdtempSync(join(tmpdir(), 'flockmq-embedded-'))
  onTestFinished(() => rmSync(temporary, { recursive: true }))
  const [command, ...args] = [...launcher, process.execPath, '--input-type=module', '-e', PRELUDE + program]
  const env = { ...process.env, TMPDIR: temporary, FLOCKMQ_STORE_ENGINE: 'ignored' }
  const { stdout } = await promisify(execFile)(command!, args, { env, timeout: 60_000, killSignal: 'SIGKILL' })
  expect(readdirSync(temporary)).toEqual([])
  return JSON.parse(stdout.trimEnd().split('\n').at(-1)!)
}

test.each(['memory', 'rocksdb', 'lmdb'])('the process exits by itself after stop(), with %s', async (engine) => {
  const report = await run(`
    const config = { store: { engine: '${engine}' } }
    const brokers = await Promise.all([startBroker(config), startBroker(config)])
    const received = []
    for (const broker of brokers) {
      await broker.publish('a', 'kept', { qos: 1, retain: true })
      await broker.subscribe('a', ({ payload }) => received.push(String(payload)))
      // A client with a persistent session stays connected until the broker closes the connection.
      const client = connect(new URL(broker.url).port, '127.0.0.1').on('error', () => {})
      client.write(Buffer.from('100d00044d5154540400003c000163', 'hex'))
      await once(client, 'data')
    }
    const whileRunning = added()
    const unfinished = brokers.flatMap((broker) => [broker.publish('b', 'x', { qos: 1, retain: true }), broker.subscribe('c', () => {})])
    await Promise.all([Promise.allSettled(unfinished), ...brokers.map((broker) => broker.stop())])
    await report({ received, whileRunning })
  `)
  // LMDB's write in flight must finish before the process exits.
  const whileRunning = engine === 'lmdb' ? ['exit'] : []
  expect(report).toEqual({ received: ['kept', 'kept'], whileRunning, handlers: [], timers: [] })
})

test('a start that fails on a port in use leaves nothing running', async () => {
  const report = await run(`
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const taken = { port: server.address().port }
    const errors = []
    for (const config of [{ cluster: taken }, { rpc: taken }, { mqtt: { listeners: { ws: taken } } }, { api: taken }]) {
      await startBroker(config).catch((error) => errors.push(error.message))
    }
    server.close()
    await report({ errors })
  `)
  expect(report).toEqual({
    errors: ['cluster.port', 'rpc.port', 'ws.port', 'api.port'].map((key) => expect.stringContaining(key)),
    handlers: [],
    timers: [],
  })
})

test('a default start loads only the libraries that it needs', async () => {
  const report = await run(`
    await (await startBroker()).stop()
    const { cache } = (await import('node:module')).createRequire(process.cwd() + '/')
    const libraries = ['fastify', '@grpc/grpc-js/build/src/index.js', '@exodus/bytes', 'pg', 'prom-client', 'protobufjs', 'ws', 'yaml']
    await report({ loaded: libraries.filter((name) => Object.keys(cache).some((path) => path.includes('node_modules/' + name))) })
  `)
  // An inbox replica needs protobufjs for some commands, and must not have to read a file when it applies one.
  expect(report).toMatchObject({ loaded: ['fastify', 'protobufjs'] })
})

test('a default start does not load the library for OpenID Connect', async () => {
  const report = await run(`
    await (await startBroker()).stop()
    const session = new (await import('node:inspector')).Session()
    const urls = []
    session.connect()
    session.on('Debugger.scriptParsed', ({ params }) => urls.push(params.url))
    session.post('Debugger.enable')
    session.disconnect()
    await report({ loaded: ['fastify', 'oauth4webapi'].filter((name) => urls.some((url) => url.includes('node_modules/' + name))) })
  `)
  expect(report).toMatchObject({ loaded: ['fastify'] })
})

test('a second worker of node:cluster is refused each port of the first', async () => {
  const report = await run(`
    const { default: cluster } = await import('node:cluster')
    if (cluster.isPrimary) {
      cluster.setupPrimary({ exec: 'unused' })
      const start = async (config) => {
        const worker = cluster.fork({ CONFIG: JSON.stringify(config) })
        return (await once(worker, 'message'))[0]
      }
      const [addresses] = await start([{}])
      const taken = (name) => ({ port: Number(addresses[name].split(':').at(-1)) })
      const results = await start([{ mqtt: { listeners: { tcp: taken('tcp') } } }, { api: taken('api') }, { rpc: taken('rpc') }, {}])
      const own = results.pop()
      cluster.disconnect()
      await report({ errors: results, shared: Object.keys(own).filter((name) => own[name] === addresses[name]) })
    } else {
      const brokers = []
      const results = []
      for (const config of JSON.parse(process.env.CONFIG)) {
        results.push(await startBroker(config).then((broker) => brokers.push(broker) && broker.addresses, String))
      }
      process.send(results)
      process.on('disconnect', () => brokers.forEach((broker) => broker.stop()))
    }
  `)
  expect(report).toMatchObject({
    errors: ['tcp.port', 'api.port', 'rpc.port'].map((key) => expect.stringContaining(key)),
    shared: [],
  })
})

test.runIf(process.platform === 'linux')('a failed disk write stops the broker, not the process', async () => {
  const program = `
    const broker = await startBroker({ store: { engine: 'rocksdb' } })
    const payload = (await import('node:crypto')).randomBytes(200_000)
    const rejected = await broker.publish('a', payload, { qos: 1, retain: true }).catch((error) => error)
    await report({ error: (await broker.closed).message, rejected: rejected.name })
  `
  expect(await run(program, ['prlimit', '--fsize=150000'])).toEqual({
    error: expect.stringContaining('File too large'),
    rejected: 'BrokerError',
    handlers: [],
    timers: [],
  })
})
