import { describe, expect, test } from 'vitest'
import { type WillDecision, type WillMoment, willDecision, willDueMs } from '../../../src/inbox/wills/store/will.ts'
import { RECHECK_MS } from '../../../src/inbox/wills/timer-pacing.ts'
import { code, lastingEngine, START_MS, TENANT, World, will } from './harness.ts'

const NEVER = 0xffffffff

describe('decision table: will delay x session expiry x event', () => {
  const resume = false
  const clean = true
  const cases: [WillMoment, number, number, boolean, WillDecision][] = [
    // DISCONNECT with 0x00 deletes it [MQTT-3.1.2-8]
    ['disconnected', 0, 0, resume, 'discard'],
    ['disconnected', 60, 3_600, resume, 'discard'],
    ['disconnected', 60, NEVER, resume, 'discard'],
    // any other disconnect: immediately, or after the delay if the session continues
    ['lost', 0, 0, resume, 'fire'],
    ['lost', 0, 3_600, resume, 'fire'],
    ['lost', 60, 0, resume, 'fire'],
    ['lost', 60, 30, resume, 'arm'],
    ['lost', 60, 3_600, resume, 'arm'],
    ['lost', 60, NEVER, resume, 'arm'],
    // takeover of a live connection: the session continues, or is ended by expiry 0 or clean start
    ['taken-over', 0, 3_600, resume, 'fire'],
    ['taken-over', 60, 3_600, resume, 'discard'],
    ['taken-over', 60, 0, resume, 'fire'],
    ['taken-over', 0, 3_600, clean, 'fire'],
    ['taken-over', 60, 3_600, clean, 'fire'],
    ['taken-over', 60, NEVER, clean, 'fire'],
    // another connection before the delay is over [MQTT-3.1.3-9]
    ['returned', 60, 3_600, resume, 'discard'],
    ['returned', 60, NEVER, resume, 'discard'],
    ['returned', 60, 3_600, clean, 'fire'],
    // timers
    ['delay-over', 60, 3_600, resume, 'fire'],
    ['ended', 60, 30, resume, 'fire'],
    ['ended', NEVER, 30, resume, 'fire'],
    // removal by an operator
    ['removed', 0, 3_600, resume, 'discard'],
    ['removed', 60, 0, resume, 'discard'],
  ]
  test.each(cases)(
    '%s, delay %i s, expiry %i s, clean start %s: %s',
    (moment, delaySeconds, expirySeconds, cleanStart, decision) => {
      expect(willDecision({ moment, delaySeconds, expirySeconds, cleanStart })).toBe(decision)
    },
  )

  test.each([
    [60, 3_600, 60],
    [60, 30, 30],
    [60, NEVER, 60],
    [NEVER, 30, 30],
  ])('delay %i s and expiry %i s publish the will after %i s', (delaySeconds, expirySeconds, seconds) => {
    expect(willDueMs(5, delaySeconds, expirySeconds)).toBe(5 + seconds * 1_000)
  })
})

const payloads = (world: World) => world.wills.map(({ payload }) => payload)

describe('a will', () => {
  test('of a clean session fires when the connection is lost, and leaves no data behind', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    await world.settle()
    expect(payloads(world)).toEqual(['w'])
    expect(world.wills[0]!.client).toBe('c')
    expect(world.keys).toBe(0)
    await world.advance(120_000)
    expect(payloads(world)).toEqual(['w'])
  })

  test('is not repeated after a shutdown, because its node waits for the publication', async () => {
    const world = new World(lastingEngine()).start()
    let publish = () => {}
    world.holdWills = new Promise((resolve) => {
      publish = resolve
    })
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    const left = world.inbox.leave(1_000)
    await world.settle()
    publish()
    await left
    const next = (await world.restart()).start()
    await next.advance(60_000)
    expect([payloads(world), payloads(next)]).toEqual([['w'], []])
  })

  test('is deleted by DISCONNECT', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w', 5) }), { discardWill: true })
    await world.detach(await world.owner('d', { will: will('w', 5) }), { discardWill: true })
    await world.advance(7_200_000)
    expect(payloads(world)).toEqual([])
    expect(world.keys).toBe(0)
  })

  test('waits for exactly its delay, and is stamped with the time of publication', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { will: will('w', 5) }))
    await world.advance(4_999)
    expect(payloads(world)).toEqual([])
    await world.advance(1)
    expect(payloads(world)).toEqual(['w'])
    expect(world.wills[0]!.message.timestamp).toBe((START_MS + 5_000) * 1024)
    await world.advance(7_200_000)
    expect(payloads(world)).toEqual(['w'])
  })

  test('fires at session expiry if that is earlier, before the session is deleted', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { expirySeconds: 3, will: will('w', 5) }))
    await world.advance(3_000)
    expect(payloads(world)).toEqual(['w'])
    expect(world.ended).toHaveLength(1)
    await world.advance(10_000)
    expect(payloads(world)).toEqual(['w'])
  })

  test('is cancelled by a resume before its delay, and replaced by the will of the new connection', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { will: will('old', 5) }))
    await world.advance(4_000)
    const owner = await world.owner('c', { will: will('new', 1) })
    expect(world.keys).toBe(3) // session, queue state, will
    await world.advance(60_000)
    expect(payloads(world)).toEqual([])
    await world.detach(owner)
    await world.advance(1_000)
    expect(payloads(world)).toEqual(['new'])
  })

  test('is deleted by a new connection without a will', async () => {
    const world = new World().start()
    await world.owner('c', { will: will('old', 5) })
    await world.detach(await world.owner('c'))
    await world.advance(60_000)
    expect(payloads(world)).toEqual([])
  })

  test('fires at a clean start, and at a takeover if its delay or the session expiry is 0', async () => {
    const world = new World().start()
    await world.owner('c', { will: will('clean', 5) })
    await world.owner('c', { cleanStart: true })
    await world.owner('d', { will: will('no delay') })
    await world.owner('d')
    await world.owner('e', { expirySeconds: 0, will: will('no expiry', 5) })
    expect((await world.attach('e')).sessionPresent).toBe(false)
    await world.settle()
    expect(payloads(world)).toEqual(['clean', 'no delay', 'no expiry'])
  })

  test('fires at a reconnect after its delay, even if its timer has not run yet', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { will: will('w', 5) }))
    world.clock.nowMs += 5_000
    expect((await world.attach('c')).sessionPresent).toBe(true)
    await world.advance(0)
    expect(payloads(world)).toEqual(['w'])
  })

  test('is retried with the same number until it is published', async () => {
    const world = new World().start()
    world.failWills = true
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    await world.advance(29_000)
    expect(payloads(world)).toEqual(['w'])
    await world.advance(1_000)
    expect(payloads(world)).toEqual(['w', 'w'])
    world.failWills = false
    await world.advance(30_000)
    await world.advance(300_000)
    expect(payloads(world)).toEqual(['w', 'w', 'w'])
    const [first, ...others] = world.wills
    for (const other of others) expect(other).toEqual(first)
    expect(world.keys).toBe(0)
  })

  test.each([
    ['ended', 0, 0],
    ['been resumed by another user', 3_600, 0],
    ['been resumed by another user after the will delay', 3_600, 5],
  ])('keeps its user in retries when its session has %s, unless 0.2.0 stored it', async (_, expirySeconds, delay) => {
    const sendersWith = async (hasSender: boolean) => {
      const world = new World().start()
      if (!hasSender) world.asEarlierRelease = (command) => command.type === 'attach' && delete command.will?.sender
      world.failWills = true
      await world.detach(await world.owner('c', { expirySeconds, will: will('w', delay) }))
      await world.advance(delay * 1_000)
      if (expirySeconds > 0) await world.owner('c', { client: { user: 'other', address: '::1', protocol: 5 } })
      for (let retry = 0; retry < 2; retry++) await world.advance(30_000)
      return world.willSenders
    }
    // The other user's attach causes a retry too.
    const retries = expirySeconds > 0 ? 3 : 2
    expect(await sendersWith(true)).toEqual(['u', ...Array(retries).fill('u')])
    expect(await sendersWith(false)).toEqual(['u', ...Array(retries).fill('')])
  })

  test("that has failed is retried by its client's attach, and ahead of the client's next will", async () => {
    const world = new World().start()
    world.failWills = true
    await world.detach(await world.owner('c', { will: will('first') }))
    await world.settle()
    const { owner, willPending } = await world.attach('c', { will: will('second') })
    await world.settle()
    expect([willPending, payloads(world)]).toEqual([true, ['first', 'first']])
    await world.detach(owner)
    await world.settle()
    // The next will waits for one attempt. That one fails too, so the first will is repeated just before the next.
    expect(payloads(world).slice(2)).toEqual(['first', 'first', 'second'])
  })

  test('is pending once its session has expired, even if the timer has not run yet', async () => {
    const world = new World().start()
    const owner = await world.owner('c', { expirySeconds: 3, will: will('w', 5) })
    await world.detach(owner)
    world.clock.nowMs += 3_000
    let isPending = false
    const head = await world.inbox.head(owner, undefined, () => {
      isPending = true
    })
    expect([head, isPending]).toEqual([null, true])
  })

  test('is not retried while its publication is in flight', async () => {
    const world = new World().start()
    let release = () => {}
    world.holdWills = new Promise((resolve) => {
      release = resolve
    })
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    await world.advance(90_000)
    expect(payloads(world)).toEqual(['w'])
    release()
    await world.advance(90_000)
    expect(payloads(world)).toEqual(['w'])
    expect(world.keys).toBe(0)
  })

  test('has a unique publish number, within its session and the next one', async () => {
    const world = new World().start()
    world.failWills = true
    for (let i = 0; i < 3; i++) await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    const owner = await world.owner('c', { will: will('w') })
    const { number, floor } = await world.inbox.receive(owner, 1)
    await world.detach(owner)
    await world.settle()
    const numbers = [...world.wills.map(({ dedup }) => dedup.number), number]
    expect(new Set(numbers).size).toBe(5)
    // The floor never passes a number that is still in flight.
    expect(floor).toBe(Math.min(...numbers))
  })

  test('that fired before the service was started is published at the start', async () => {
    const world = new World()
    await world.detach(await world.owner('c', { expirySeconds: 0, will: will('w') }))
    world.start()
    await world.settle()
    expect(payloads(world)).toEqual(['w'])
  })

  test('carries its user for authorization, unless it was just authorized when the connection was lost', async () => {
    const world = new World().start()
    await world.detach(await world.owner('at once', { will: will('w') }))
    await world.detach(await world.owner('later', { will: will('w', 5) }))
    await world.detach(await world.owner('ended', { expirySeconds: 3, will: will('w', 5) }))
    await world.owner('replaced', { will: will('w') })
    await world.owner('replaced', { cleanStart: true, client: { user: 'v', address: '127.0.0.1', protocol: 5 } })
    await world.advance(5_000)
    expect(Object.fromEntries(world.wills.map(({ client, user }) => [client, user]))).toEqual({
      'at once': null,
      later: 'u',
      ended: 'u',
      replaced: 'u',
    })
  })

  test('does not share its bytes with the CONNECT packet', async () => {
    const world = new World().start()
    const packet = Buffer.from('will')
    const given = will('')
    const attached = world.attach('c', {
      will: { ...given, message: { ...given.message, payload: packet.subarray(0, 4) } },
    })
    packet.fill(0)
    await world.detach((await attached).owner)
    await world.settle()
    expect(payloads(world)).toEqual(['will'])
  })
})

/** Hundreds of wills that are due together are published in batches, each after the one before. */
async function runPacedBatches(world: World): Promise<void> {
  for (let batch = 0; batch < 3; batch++) await world.advance(RECHECK_MS)
}

describe('after a split', () => {
  test('timers of both halves fire, on time once the right half has built its index', async () => {
    const world = new World(undefined, []).start()
    const names = Array.from({ length: 600 }, (_, i) => `c${String(i).padStart(3, '0')}`)
    await Promise.all(
      names.map(async (name) => world.detach(await world.owner(name, { expirySeconds: 10, will: will(name, 5) }))),
    )
    await world.store.split('inbox', Buffer.from(`${TENANT}\0c100\0`))
    await world.advance(5_000)
    await runPacedBatches(world)
    expect(payloads(world).sort()).toEqual(names)
    await world.advance(5_000)
    expect(world.ended).toHaveLength(600)
    expect(world.store.health()).toEqual([])
    await world.advance(60_000)
    expect(world.keys).toBe(0)
  })

  test('sessions continue in their own half', async () => {
    const world = new World(undefined, []).start()
    const owners = await Promise.all(['a', 'm', 'z'].map((name) => world.owner(name)))
    const clients = owners.map((owner) => world.open(owner))
    await world.store.split('inbox', Buffer.from(`${TENANT}\0m\0`))
    expect(await world.insert('1', owners)).toEqual(['ok', 'ok', 'ok'])
    await world.store.split('inbox', Buffer.from(`${TENANT}\0z\0`))
    expect(await world.insert('2', owners)).toEqual(['ok', 'ok', 'ok'])
    for (const client of clients) expect(client.seen).toEqual(['1', '2'])
    expect(await code(world.attach('m', { cleanStart: true }))).toBe('ok')
    expect(world.store.ranges()).toHaveLength(3)
    expect(world.store.health()).toEqual([])
  })
})

describe('after a merge', () => {
  test('timers of both ranges fire, and one index remains', async () => {
    const world = new World(undefined, []).start()
    const names = Array.from({ length: 300 }, (_, i) => `c${String(i).padStart(3, '0')}`)
    await world.store.split('inbox', Buffer.from(`${TENANT}\0c100\0`))
    await Promise.all(
      names.map(async (name) => world.detach(await world.owner(name, { expirySeconds: 10, will: will(name, 5) }))),
    )
    await world.advance(500)
    const [left, right] = world.store.ranges().map(({ descriptor }) => descriptor.id)
    const merged = world.store.merge(left!, right!)
    for (let i = 0; i < 10; i++) await world.advance(60)
    await merged
    expect(world.store.ranges()).toHaveLength(1)
    await world.advance(5_000)
    await runPacedBatches(world)
    expect(payloads(world).sort()).toEqual(names)
    await world.advance(5_000)
    expect(world.ended).toHaveLength(300)
    expect(world.store.health()).toEqual([])
    await world.advance(60_000)
    expect(world.keys).toBe(0)
  })
})
