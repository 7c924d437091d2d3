import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { MetricLabels } from '../../../../src/base/metrics.ts'
import type { BatchCallback } from '../../../../src/kv/client/transport.ts'
import { type Batch, type Engine, FAMILIES, type Family } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import type { StoreLimits } from '../../../../src/kv/store/limits.ts'
import { Store, type StoreOptions } from '../../../../src/kv/store/store.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver, type ToyResponse } from '../toy.ts'

/** The index of the first leader's empty entry. */
const BEFORE = 2

type Mode = Partial<StoreOptions> & { disk?: 'memory' | 'simulated'; splits?: string[]; world?: World; toy?: Toy }

function setup({
  disk = 'memory',
  splits = ['kh', 'kp'],
  world = new World({ seed: 1 }),
  toy = new Toy(),
  ...options
}: Mode = {}) {
  const process = world.process('s1')
  const simulated = process.disk('db')
  const engine = options.engine ?? (disk === 'memory' ? new MemoryEngine() : simulated)
  const store = new Store({
    engine,
    clock: world.clock,
    random: world.random,
    storeId: 's1',
    log: silentLogger,
    defer: world.defer,
    ...options,
  })
  const observer = new ToyObserver()
  const client = store.serve(toy, observer, { initialSplits: splits.map(bytes), clientLimits: { deadlineMs: 5_000 } })
  const append = (key: string, word: string, expiresMs?: number) => {
    const command: ToyCommand = { type: 'append', key, word, ...(expiresMs === undefined ? {} : { expiresMs }) }
    return client.mutate(bytes(`k${key}`), command)
  }
  const read = (key: string) => client.query(bytes(`k${key}`), { key })
  const code = (promise: Promise<unknown>) =>
    promise.then(
      () => 'ok',
      (error) => error.code as string,
    )
  return { world, engine, simulated, store, observer, client, toy, append, read, code }
}

/** An engine whose batches complete one at a time, when the test releases them. */
class HeldEngine extends MemoryEngine {
  readonly held: (() => void)[] = []
  holds = false

  override write(batch: Batch): Promise<void> {
    if (!this.holds) return super.write(batch)
    return new Promise((resolve) => this.held.push(() => void super.write(batch).then(resolve)))
  }
}

describe('while a batch of a single voter is in flight', () => {
  test('the second of two full entries is applied, and gets its own batch', async () => {
    const engine = new HeldEngine()
    const { world, append } = setup({ engine, splits: [] })
    await world.resolve(append('a', '0'))
    engine.holds = true
    let answered = 0
    for (let n = 0; n < 5_000; n++) void append(`a${n}`, '1').then(() => answered++)
    for (const expected of [4_096, 5_000]) {
      await world.run(50)
      engine.held.shift()!()
      await world.run(50)
      expect(answered).toBe(expected)
    }
  })

  test('a few commands accumulate; many are applied, then written and answered in order', async () => {
    const engine = new HeldEngine()
    const sizes: number[] = []
    class Counting extends Toy {
      override mutate(...[commands, ...rest]: Parameters<Toy['mutate']>): ReturnType<Toy['mutate']> {
        sizes.push(commands.length)
        return super.mutate(commands, ...rest)
      }
    }
    const { world, append, read, observer } = setup({ engine, toy: new Counting(), splits: [] })
    await world.resolve(append('a', '0'))
    engine.holds = true
    const words = Array.from({ length: 700 }, (_, n) => String(n + 1))
    const answered: number[] = []
    const send = (from: number, to: number) => {
      for (let n = from; n < to; n++) void append('a', words[n]!).then((response) => answered.push(response!.length))
      return world.run(50)
    }
    await send(0, 1)
    await send(1, 200)
    expect(sizes).toEqual([1, 1])
    await send(200, 300)
    expect(sizes).toEqual([1, 1, 299])
    // No third entry is started: further commands accumulate again.
    await send(300, 700)
    expect(sizes).toEqual([1, 1, 299])
    expect([engine.held.length, answered.length]).toEqual([1, 0])
    expect(await world.resolve(read('a'))).toBe('0')
    for (const done of [1, 300, 700]) {
      engine.held.shift()!()
      await world.run(50)
      expect(answered.length).toBe(done)
      expect(engine.held.length).toBe(done < 700 ? 1 : 0)
      expect(await world.resolve(read('a'))).toBe(['0', ...words.slice(0, done)].join(' '))
    }
    expect(sizes).toEqual([1, 1, 299, 400])
    expect(answered).toEqual(words.map((word) => Number(word) + 1))
    expect(observer.state.get('ka')).toBe(['0', ...words].join(' '))
  })
})

describe.each(['memory', 'simulated'] as const)('store on the %s engine', (disk) => {
  test('applies commands in the order of the calls, and reads what was acknowledged', async () => {
    const { world, append, read, observer } = setup({ disk })
    const lengths = await world.resolve(Promise.all(['x', 'y', 'z'].map((word) => append('a', word))))
    expect(lengths.map((each) => each?.length)).toEqual([1, 2, 3])
    expect(await world.resolve(read('a'))).toBe('x y z')
    expect(await world.resolve(read('q'))).toBeNull()
    expect(observer.state.get('ka')).toBe('x y z')
  })

  test('a clock that is set back delays timed work by a minute at most', async () => {
    const { world, append, read } = setup({ disk })
    const dueMs = world.clock.now() + 30_000
    world.jumpWallClock(3_600_000)
    await world.resolve(append('b', 'x'))
    await world.resolve(append('a', 'x', dueMs))
    world.jumpWallClock(-3_600_000)
    await world.run(91_000)
    expect(await world.resolve(read('a'))).toBeNull()
  })

  test('all ranges share one batch per loop iteration', async () => {
    const { world, engine, append, store } = setup({ disk })
    await world.resolve(append('a', 'start'))
    const before = engine.stats().batches
    const appends = [append('a', 'x'), append('i', 'x'), append('z', 'x'), append('a', 'y')]
    await world.resolve(Promise.all(appends))
    expect(engine.stats().batches).toBe(before + 1)
    // The index also counts the initial state and the leader's empty entry.
    expect(store.ranges().map((each) => each.index - BEFORE)).toEqual([2, 1, 1])
  })

  test('a restart continues from the state in the engine', async () => {
    const { world, engine, store, append, observer } = setup({ disk })
    await world.resolve(append('a', 'x'))
    await world.resolve(append('z', 'y'))
    await world.resolve(store.split('inbox', bytes('kc')))
    // Let the new range's leader commit its first entry.
    await world.run(10)
    const shape = (each: Store) =>
      each.ranges().map(({ descriptor, index, hash, streams }) => ({ descriptor, index, hash, streams }))
    const before = shape(store)
    await world.resolve(store.close())
    expect(observer.log.filter((each) => each.startsWith('closed'))).toHaveLength(4)
    const again = setup({ engine, world, splits: ['ignored'] })
    const byId = (all: ReturnType<typeof shape>) => all.toSorted((a, b) => (a.descriptor.id < b.descriptor.id ? -1 : 1))
    expect(byId(shape(again.store))).toEqual(byId(before))
    expect(again.observer.state.get('kz')).toBe('y')
    expect((await world.resolve(again.append('a', 'z')))?.length).toBe(2)
  })

  test('the observer is notified when the write is readable, before the response', async () => {
    const { world, client, observer } = setup({ disk })
    const answered: boolean[] = []
    client.mutateWith(bytes('ka'), { type: 'append', key: 'a', word: 'x' }, () =>
      answered.push(observer.log.includes('a x')),
    )
    await world.runUntil(() => answered.length > 0)
    expect(answered).toEqual([true])
  })

  test('a split moves no data, and both ranges keep serving', async () => {
    const { world, store, append, read, observer, client } = setup({ disk, splits: [] })
    await world.resolve(Promise.all([append('a', 'x'), append('z', 'x')]))
    const late = append('z', 'y')
    await world.resolve(store.split('inbox', bytes('km')))
    expect((await world.resolve(late))?.length).toBe(2)
    expect((await world.resolve(append('a', 'y')))?.length).toBe(2)
    expect(await world.resolve(read('z'))).toBe('x y')
    expect(store.ranges().map(({ descriptor }) => descriptor.epoch.version)).toEqual([2, 2])
    expect(client.locate(bytes('kz')).id).not.toBe(client.locate(bytes('ka')).id)
    expect(observer.log.filter((each) => each.startsWith('opened'))).toHaveLength(2)
    await expect(world.resolve(store.split('inbox', bytes('km')))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    await expect(world.resolve(store.split('dist', bytes('km')))).rejects.toMatchObject({ code: 'RANGE_NOT_FOUND' })
  })

  test('a scheduled command runs once when it is due, also after a restart', async () => {
    const { world, store, engine, append, read, observer } = setup({ disk })
    const startMs = world.clock.now()
    await world.resolve(Promise.all([append('a', 'x', startMs + 5_000), append('z', 'x', startMs + 9_000)]))
    await world.run(4_000)
    expect(await world.resolve(read('a'))).toBe('x')
    await world.run(1_100)
    expect(await world.resolve(read('a'))).toBeNull()
    expect(observer.state.has('ka')).toBe(false)
    await world.resolve(store.close())
    await world.run(10_000)
    const again = setup({ engine, world })
    await world.run(100)
    expect(await world.resolve(again.read('z'))).toBeNull()
    const indexes = again.store.ranges().map((each) => each.index)
    await world.run(60_000)
    expect(again.store.ranges().map((each) => each.index)).toEqual(indexes)
  })
})

describe('store', () => {
  test('the timer moves to an earlier deadline', async () => {
    const { world, append, read } = setup()
    const startMs = world.clock.now()
    await world.resolve(append('a', 'x', startMs + 50_000))
    await world.resolve(append('z', 'x', startMs + 5_000))
    await world.run(5_100)
    expect(await world.resolve(read('z'))).toBeNull()
    expect(await world.resolve(read('a'))).toBe('x')
    await world.run(45_000)
    expect(await world.resolve(read('a'))).toBeNull()
  })

  test('a service that reports a deadline but has no commands is not polled in a busy loop', async () => {
    const toy = new Toy()
    let requests = 0
    toy.due = () => {
      requests++
      return []
    }
    const { world, append } = setup({ toy })
    await world.resolve(append('a', 'x', 1))
    await world.run(10_000)
    expect(requests).toBeGreaterThan(5)
    expect(requests).toBeLessThan(15)
  })

  test('a range whose coprocessor throws is halted and reported, and the others keep serving', async () => {
    const { world, store, client, append, read, code } = setup()
    await world.resolve(append('a', 'x'))
    expect(await world.resolve(code(client.mutate(bytes('ka'), { type: 'fail' })))).toBe('RANGE_HALTED')
    expect(await world.resolve(code(append('a', 'y')))).toBe('RANGE_HALTED')
    expect(store.health()).toMatchObject([{ part: 'range inbox-1', message: expect.stringContaining('poison') }])
    expect((await world.resolve(append('z', 'x')))?.length).toBe(1)
    expect(await world.resolve(code(read('a')))).toBe('RANGE_HALTED')
    const stale = client.query(bytes('ka'), { key: 'a' }, { linearizable: false })
    expect(await world.resolve(stale)).toBe('x')
  })

  /** Creates a store that is called without a client, so that nothing is retried. */
  function bare(limits: Partial<StoreLimits>) {
    const world = new World({ seed: 1 })
    const disk = world.process('s1').disk('db')
    const store = new Store({
      engine: disk,
      clock: world.clock,
      random: world.random,
      storeId: 's1',
      log: silentLogger,
      defer: world.defer,
      limits,
    })
    const transport = store.open(new Toy(), new ToyObserver())
    const results: string[] = []
    const answer: BatchCallback<ToyResponse> = (error) => results.push(error?.code ?? 'ok')
    const propose = (first: number, count: number, bytesOfBatch = 10) =>
      transport.propose(
        's1',
        {
          range: 'inbox-1',
          epochVersion: 1,
          bytes: bytesOfBatch,
          keys: [],
          early: false,
          run: { stream: 'c', previous: first - 1, first, count, answered: 0 },
          commands: Array.from({ length: count }, () => ({ type: 'append' as const, key: 'a', word: 'x' })),
        },
        answer,
      )
    return { world, disk, store, results, propose }
  }

  test('a batch beyond the queue limit is rejected, and none of it is applied', async () => {
    const { world, store, results, propose } = bare({ commandsMax: 3, bytesMax: 1_000 })
    expect(() => store.open(new Toy(), new ToyObserver())).toThrow('twice')
    propose(1, 2)
    propose(3, 2)
    propose(3, 1, 1_000)
    propose(3, 1)
    await world.runUntil(() => results.length === 4)
    expect(results.toSorted()).toEqual(['OVERLOADED', 'OVERLOADED', 'ok', 'ok'])
    propose(4, 3)
    await world.runUntil(() => results.length === 5)
    expect(results[4]).toBe('ok')
    expect(store.ranges()[0]).toMatchObject({ commands: 0, bytes: 0 })
  })

  test('the size of an entry is bounded, and the rest follows in later entries', async () => {
    const { world, store, results, propose } = bare({ entryCommandsMax: 4 })
    for (let i = 0; i < 5; i++) propose(1 + i * 3, 3)
    await world.runUntil(() => results.length === 5, 1_000)
    expect(store.ranges()[0]!.index - BEFORE).toBe(5)
    for (let i = 0; i < 5; i++) propose(16 + i * 2, 2)
    await world.runUntil(() => results.length === 10, 1_000)
    expect(store.ranges()[0]!.index - BEFORE).toBe(8)
  })

  test('batches queued behind a split are rejected and no longer counted', async () => {
    const { world, store, results, propose } = bare({})
    propose(1, 1)
    await world.runUntil(() => results.length === 1)
    const split = store.split('inbox', bytes('km'))
    propose(2, 2)
    await world.resolve(split)
    await world.runUntil(() => results.length === 2)
    expect(results).toEqual(['ok', 'EPOCH_MISMATCH'])
    expect(store.ranges()[0]).toMatchObject({ commands: 0, bytes: 0 })
  })

  test('a failed write fails the queued requests', async () => {
    const { world, disk, results, propose } = bare({})
    propose(1, 1)
    world.step()
    propose(2, 1)
    disk.failNext()
    await world.runUntil(() => results.length === 2, 100)
    expect(results).toEqual(['STORAGE_FAILED', 'STORAGE_FAILED'])
  })

  /** Returns all records in an engine. */
  function recordsOf(engine: Engine, only: readonly Family[] = FAMILIES): Batch['writes'] {
    return only.flatMap((family) => {
      const found: Batch['writes'] = []
      const cursor = engine.cursor(family, {})
      while (cursor.next())
        found.push({ family, write: { type: 'put', key: cursor.key.slice(), value: cursor.value.slice() } })
      cursor.close()
      return found
    })
  }

  test('logged entries that are missing from the data are replayed at startup, with the same result', async () => {
    const { world, engine, store, append } = setup({ splits: [] })
    await world.resolve(append('a', 'x'))
    // Add a learner, because a single replica writes no log.
    await world.resolve(store.change(store.ranges()[0]!.descriptor.id, [{ store: 'away', role: 'learner' }]))
    const early = recordsOf(engine)
    await world.resolve(append('a', 'y'))
    await world.resolve(append('b', 'z'))
    const { index, hash } = store.ranges()[0]!
    // Combine the later log with the earlier data, as after a crash before the results were written.
    const left = new MemoryEngine()
    await left.write({ writes: [...early, ...recordsOf(engine, ['raft'])], sync: true })
    const again = setup({ engine: left, world: new World({ seed: 2 }) })
    // Adding the learner took an entry too.
    expect(again.store.ranges()[0]!.index).toBe(index - 3)
    expect(await again.world.resolve(again.read('a'))).toBe('x y')
    expect(await again.world.resolve(again.read('b'))).toBe('z')
    expect(again.store.ranges()[0]).toMatchObject({ index: index + 1, hash })
    // Let the deferred writes complete.
    for (const each of [world, again.world]) await each.run(30)
    const data = (each: Engine) => recordsOf(each, ['inbox'])
    expect(data(left)).toEqual(data(engine))
  })

  test('a data directory from before Raft logs can be served', async () => {
    const { world, engine, append } = setup()
    await world.resolve(append('a', 'x'))
    const left = new MemoryEngine()
    await left.write({ writes: recordsOf(engine, ['meta', 'inbox']), sync: true })
    const again = setup({ engine: left, world: new World({ seed: 2 }) })
    expect((await again.world.resolve(again.append('a', 'y')))?.length).toBe(2)
    expect(recordsOf(left, ['raft'])).toHaveLength(3)
  })

  test('a single-replica range keeps no log, and is served after a restart', async () => {
    const { world, engine, store, append } = setup({ splits: [] })
    const word = 'w'.repeat(100_000)
    for (let i = 0; i < 60; i++) await world.resolve(append(`${i % 7}`, word))
    expect(store.ranges()[0]!.logBytes).toBe(0)
    expect(engine.bytes('raft')).toBeLessThan(1_000)
    await world.resolve(store.close())
    const again = setup({ engine, world })
    expect((await world.resolve(again.append('0', 'x')))?.length).toBe(10)
  })

  test('single-replica ranges merge and split without a log, across restarts at any point', async () => {
    const engine = new MemoryEngine()
    const world = new World({ seed: 1 })
    const words: string[] = []
    for (let round = 0; round < 12; round++) {
      const { store, append, read, code } = setup({ engine, world, splits: round === 0 ? ['kh'] : [] })
      words.push(`${round}`)
      for (const key of ['a', 'm']) await world.resolve(append(key, `${round}`))
      for (const key of ['a', 'm']) expect(await world.resolve(read(key))).toBe(words.join(' '))
      // Let an interrupted merge finish.
      await world.run(5_000)
      const [left, right] = store
        .ranges()
        .map(({ descriptor }) => descriptor)
        .sort((a, b) => (a.start?.length ?? 0) - (b.start?.length ?? 0))
      const change = right === undefined ? store.split('inbox', bytes('kh')) : store.merge(left!.id, right.id)
      if (round % 3 > 0) expect(await world.resolve(code(change))).toBe('ok')
      else void code(change)
      // In some rounds, restart partway through.
      for (let steps = round % 3 > 0 ? 0 : round; steps > 0; steps--) world.step()
      store.abandon()
      await world.run(10)
    }
    expect(engine.bytes('raft')).toBeLessThan(1_000)
  })

  test('batches of single-replica ranges are not delayed', async () => {
    const { world, append } = setup()
    for (let i = 0; i < 100; i++) await world.resolve(append('a', `${i}`))
    expect(world.elapsedMs).toBe(0)
  })

  test('the next batch accumulates while one is in flight', async () => {
    const { world, engine, append, simulated } = setup({ disk: 'simulated' })
    await world.resolve(append('a', 'w'))
    const before = engine.stats().batches
    simulated.hang()
    const appends = [append('a', 'x')]
    await world.run(10)
    for (let i = 0; i < 10; i++) {
      appends.push(append('a', `${i}`))
      await world.run(10)
    }
    simulated.resume()
    await world.resolve(Promise.all(appends))
    expect(engine.stats().batches).toBe(before + 2)
  })

  test('a failed write stops the store and is reported', async () => {
    const failures: Error[] = []
    const { world, store, simulated, append, code } = setup({
      disk: 'simulated',
      fatal: (error) => failures.push(error),
    })
    await world.resolve(append('a', 'x'))
    simulated.failNext()
    const under = code(append('a', 'y'))
    expect(await world.resolve(under)).toBe('STORAGE_FAILED')
    expect(failures).toHaveLength(1)
    expect(await world.resolve(code(append('a', 'z')))).toBe('STORAGE_FAILED')
    expect(await world.resolve(code(store.split('inbox', bytes('kb'))))).toBe('STORAGE_FAILED')
    expect(store.health()[0]).toMatchObject({ part: 'store' })
    await world.resolve(store.close())
  })

  test('close finishes queued requests, then rejects new ones', async () => {
    const { world, store, client, append, code } = setup({ disk: 'simulated' })
    const under = code(append('a', 'x'))
    await world.run(0)
    await world.resolve(store.close())
    expect(await under).toBe('ok')
    expect(await world.resolve(code(append('a', 'y')))).toBe('CLOSED')
    expect(await world.resolve(code(client.query(bytes('ka'), { key: 'a' })))).toBe('CLOSED')
    await store.close()
  })

  test('decodeAlways applies entries after an encoding round trip', async () => {
    const toy = new Toy()
    const { decode } = toy
    toy.decode = (entry) =>
      decode.call(toy, entry).map((each) => (each.type === 'append' ? { ...each, word: 'decoded' } : each))
    const held = setup({ toy })
    await held.world.resolve(held.append('a', 'x'))
    expect(await held.world.resolve(held.read('a'))).toBe('x')
    const decoded = setup({ toy, decodeAlways: true })
    await decoded.world.resolve(decoded.append('a', 'x'))
    expect(await decoded.world.resolve(decoded.read('a'))).toBe('decoded')
  })

  test('metrics come from the engine and the ranges', async () => {
    const { world, store, append } = setup()
    await world.resolve(append('a', 'x'))
    const seen = new Map<string, number>()
    const add = (name: string, _help: string, value: number, labels?: MetricLabels) =>
      void seen.set(`${name} ${Object.values(labels ?? {})}`, value)
    store.collect({ counter: add, gauge: add, histogram: () => {} })
    expect(seen.get('flockmq_range_entries_total inbox-1')).toBe(BEFORE + 1)
    expect(seen.get('flockmq_store_bytes inbox')).toBe(3)
    expect(seen.get('flockmq_range_halted inbox-3')).toBe(0)
  })

  test('a query that throws fails only its caller', async () => {
    const toy = new Toy()
    toy.query = () => {
      throw new Error('bad query')
    }
    const { world, read, append, code } = setup({ toy })
    expect(await world.resolve(code(read('a')))).toBe('INVALID_ARGUMENT')
    expect((await world.resolve(append('a', 'x')))?.length).toBe(1)
  })
})

test.each([
  { lossy: false, isNew: false, replicas: 1 },
  { lossy: true, isNew: true, replicas: 1 },
  { lossy: true, isNew: false, replicas: 0 },
])(
  'a first voter of a key space creates its replica unless it may have lost one: %o',
  async ({ lossy, isNew, replicas }) => {
    const { world, store } = setup({ lossy })
    store.open(Object.assign(new Toy(), { service: 'delayed' }), new ToyObserver(), { stores: [] })
    store.joinFirstRange('delayed', ['s1', 's2', 's3'], isNew)
    // The decision is final: a second call neither adds a replica nor revives one.
    store.joinFirstRange('delayed', ['s1', 's2', 's3'], true)
    await world.resolve(store.flushed())
    expect(store.ranges().filter(({ descriptor }) => descriptor.service === 'delayed')).toHaveLength(replicas)
  },
)

test('a range whose writes follow each other without a gap does not starve another range', async () => {
  const { world, append } = setup({ disk: 'simulated', limits: { entryCommandsMax: 256 } })
  let finished = 0
  const burst = async (writer: number) => {
    for (let round = 0; round < 20; round++) {
      await Promise.all(Array.from({ length: 256 }, (_, i) => append(`a${writer}.${round}.${i}`, 'x')))
      finished++
    }
  }
  const busy = Promise.all(
    [0, 1, 2, 3, 4, 5].map(async (writer) => {
      await new Promise<void>((resolve) => world.clock.after(writer, resolve))
      await burst(writer)
    }),
  )
  await world.runUntil(() => finished >= 12)
  await world.resolve(append('z', 'x'))
  expect(finished).toBeLessThan(24)
  await world.resolve(busy)
})

test('a closing store ends the watchers of its replicas, so that no timer of theirs reads a closed engine', async () => {
  const world = new World({ seed: 1 })
  const { clock, random, defer } = world
  const engine = new MemoryEngine()
  const store = new Store({ engine, clock, random, defer, storeId: 's1', log: silentLogger })
  const watched = new Set<string>()
  store.serve(new Toy(), new ToyObserver(), {
    initialSplits: [bytes('kh')],
    watch: ({ id }) => {
      watched.add(id)
      return { leaderChanged() {}, applied() {}, closed: () => watched.delete(id) }
    },
  })
  await world.run(1_000)
  expect(watched.size).toBe(2)
  await world.resolve(store.close())
  expect(watched.size).toBe(0)
})
