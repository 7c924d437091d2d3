/** The parts of `node.workers` that need no process: configuration, directories, and dividing a rebalance. */
import { mkdtempSync, rmSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { loadConfig } from '../../../src/config/index.ts'
import { openDataDirectory } from '../../../src/data-dir/data-dir.ts'
import { retiredWorkers, retireWorkers, workerPath } from '../../../src/data-dir/worker-directories.ts'
import { loadEmbeddedConfig } from '../../../src/node/embedded/config.ts'
import { workerConfig } from '../../../src/runtime/workers/config.ts'
import { divideRequest } from '../../../src/runtime/workers/redirector.ts'

function load(settings: string[], cores = 8, memoryBytes = 2 ** 33) {
  const machine = { hostName: 'test', memoryBytes, cores }
  return loadConfig({ file: null, settings, environment: {}, machine }).config
}

test('auto is one worker per core and per 512 MiB, up to 32, on a node with the mqtt role', () => {
  expect(load([]).node.workers).toBe(1)
  expect([1, 8, 128].map((cores) => load(['node.workers=AUTO'], cores, 2 ** 35).node.workers)).toEqual([1, 8, 32])
  expect(load(['node.workers=auto'], 128).node.workers).toBe(16)
  expect(load(['node.workers=auto', 'node.roles=inbox']).node.workers).toBe(1)
})

test.each([
  [['node.workers=0'], 'must be an integer from 1 to 32, or auto'],
  [['node.workers=many'], 'must be an integer from 1 to 32, or auto'],
  [['node.workers=2', 'node.roles=inbox'], 'must be 1 unless node.roles includes mqtt'],
  [['node.workers=2', 'store.engine=memory'], "must be 1 with store.engine: 'memory'"],
])('%j is rejected', (settings, problem) => {
  expect(() => load(settings)).toThrow(problem)
})

test('an embedded broker with workers uses a disk engine and rejects plugin objects', () => {
  expect(loadEmbeddedConfig({ node: { workers: 2 } }).config.store.engine).toBe('auto')
  const plugins = { events: [{ report: () => {} }] } as never
  expect(() => loadEmbeddedConfig({ node: { workers: 2 }, plugins })).toThrow('passed as objects (plugins.events[0])')
})

test("a worker has its own ports, the node's advertised host, and nothing that runs once per node", () => {
  const settings = [
    'node.workers=4',
    'node.workerPortsFrom=8000',
    'cluster.advertise=[::1]:7000',
    'rpc.advertise=[::1]:7001',
    'mqtt.sys.enabled=true',
  ]
  expect(workerConfig(load(settings), 2, '/data', '[::1]:7000')).toMatchObject({
    node: { roles: ['mqtt'], workers: 1, data: '/data/workers/2' },
    cluster: { port: 8002, advertise: '::1', seeds: ['[::1]:7000'] },
    rpc: { port: 8003, advertise: '::1' },
    mqtt: { sys: { enabled: false }, limits: { heldBytesMax: 2 ** 29 } },
  })
})

test('lowering the number of workers retires only those above it', () => {
  const path = mkdtempSync('/tmp/flockmq-workers-')
  onTestFinished(() => rmSync(path, { recursive: true }))
  const idOf = (index: number) => {
    const { hostId, lock } = openDataDirectory(workerPath(path, index))
    lock.release()
    return hostId
  }
  const ids = [1, 2, 3].map(idOf)
  retireWorkers(path, 2)
  expect(retiredWorkers(path)).toEqual([ids[2]])
  expect([1, 2, 3].map((index) => idOf(index) === ids[index - 1])).toEqual([true, true, false])
})

test('a rebalance is divided by connections, and every target gets its count', () => {
  const to = [
    { reference: 'x', count: 10 },
    { reference: 'y', count: 10 },
  ]
  expect(divideRequest({ count: 20, keep: 20, perSecond: 400, to }, [0, 30, 10])).toMatchObject([
    { count: 0, to: [] },
    { count: 15, keep: 15, perSecond: 300, to: [to[0], { reference: 'y', count: 5 }] },
    { count: 5, keep: 5, perSecond: 100, to: [{ reference: 'y', count: 5 }] },
  ])
})
