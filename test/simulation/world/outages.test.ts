/** A declared group whose workers cannot finish any job for a while, as when their database is down. */
import { describe, expect, test } from 'vitest'
import type { GroupSettings } from '../../../src/domain/group-settings.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { DeadLetterAdmin, groupSource } from '../../../src/features/dead-letters/admin.ts'
import { groupInbox } from '../../../src/inbox/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { ConsumerTrial, type Habits, TrialConsumer } from './consumer-trial.ts'
import { checkDisk } from './disks.ts'
import { divide } from './partitions.ts'
import { TENANT } from './scripted-client.ts'

const GROUP = { tenant: TENANT as TenantId, group: 'jobs', filter: 'jobs/#', ordered: false }
const FILTER = '$share/jobs/jobs/#'
const KEYS = 20
const WORKERS = 3
const TEN_MINUTES = 600_000
const long = { tags: 'long' }

type Reaction = 'exit' | 'retry' | 'omit'
type Variant = Partial<GroupSettings> & { version?: 4 | 5; receiveMaximum?: number }

const ORDERS = ['topic', 'none'] as const
const VARIANTS = ORDERS.flatMap((orderKey) =>
  [0, 10].flatMap((ackTimeoutSeconds) =>
    ([4, 5] as const).map((version) => ({ orderKey, ackTimeoutSeconds, version })),
  ),
)

class Site {
  readonly trial: ConsumerTrial
  isDown = false
  workMs = 20
  /** The jobs on which a worker exits, and the time until it has connected again. */
  isBad = (_job: number) => false
  restartMs = 1_000
  /** Each run of a job that has reached the database, in order. */
  readonly written: number[] = []
  /** The jobs that a worker was retrying, or running when it lost its connection. */
  readonly begun = new Set<number>()
  readonly acknowledged = new Set<number>()
  /** The workers that wait for the database. They notice its return at different times. */
  readonly #retries: (() => void)[] = []
  readonly #habits: Habits

  private constructor(trial: ConsumerTrial, habits: Habits) {
    this.trial = trial
    this.#habits = habits
  }

  static async start({ version = 5, receiveMaximum: window, ...settings }: Variant, silenceSeconds = 60) {
    const trial = await ConsumerTrial.start(1, { groupSilenceSecondsMax: silenceSeconds })
    const { groups } = trial.leader.node!.dataPlane.parts
    await trial.it.world.resolve(groups.create(GROUP.tenant, 'jobs', { filter: GROUP.filter, ...settings }))
    return new Site(trial, { filter: FILTER, clean: true, version, ...(window && { window }) })
  }

  publish(count: number): Promise<void> {
    return this.trial.publish(count, 1_000, { topicOf: (job) => `jobs/${job % KEYS}` })
  }

  /** Like the workers of the manual, each runs one job at a time, reconnects meanwhile, and skips the jobs of a closed connection. */
  startWorkers(reaction: Reaction, count: number): void {
    const { it } = this.trial
    const sleep = (ms: number) => new Promise<void>((resolve) => void it.world.clock.after(ms, resolve))
    for (let n = 0; n < count; n++) {
      let current = Promise.resolve()
      const connect = () => {
        const machine = it.up[n % it.up.length]!
        const { client, ended } = new TrialConsumer(this.trial, `w${n}`, { ...this.#habits, machine })
        void ended.then(() => sleep(this.restartMs)).then(connect)
        const run = async (job: number, messageId: number) => {
          if (client.closed) return
          await sleep(this.workMs)
          if (this.isBad(job) || (this.isDown && reaction === 'exit')) return client.leave('cut')
          if (this.isDown && reaction === 'omit') return
          if (this.isDown || client.closed) this.begun.add(job)
          if (this.isDown)
            await new Promise<void>((resolve) => this.#retries.push(resolve)).then(() => sleep(2_000 * n))
          this.written.push(job)
          if (client.closed) return
          this.acknowledged.add(job)
          client.send({ cmd: 'puback', messageId })
        }
        client.onPublish = ({ payload, messageId }) => {
          current = current.then(() => run(Number(String(payload)), messageId!))
        }
      }
      connect()
    }
  }

  async beginOutage(reaction: Reaction, workers = WORKERS): Promise<void> {
    this.startWorkers(reaction, workers)
    await this.trial.wait(500)
    await this.publish(300)
    this.isDown = true
  }

  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 10_000) await this.trial.wait(Math.min(left, 10_000))
  }

  /** Ends the outage, and expects each job to be written or a dead letter within the time. */
  async recover(withinSeconds: number): Promise<void> {
    this.isDown = false
    for (const retry of this.#retries.splice(0)) retry()
    const finished = async () => new Set([...this.written, ...(await this.dead())]).size
    for (let n = 0; n < withinSeconds && (await finished()) < this.trial.published; n++) await this.trial.wait(1_000)
    expect(await finished()).toBe(this.trial.published)
    await this.trial.wait(6_000)
    expect(this.trial.it.up.flatMap((machine) => checkDisk(machine) ?? [])).toEqual([])
  }

  async dead(): Promise<number[]> {
    const { world, up } = this.trial.it
    const admin = new DeadLetterAdmin(up[0]!.node!.dataPlane.parts.inbox.deadLetters, world.clock)
    const { deadLetters } = await world.resolve(admin.list(groupSource(GROUP), { after: 0, limit: 1_000 }, true))
    return deadLetters.map(({ message }) => Number(message.payload))
  }

  /** The runs that followed a later job of their key. Repeats count too. */
  get late(): number[] {
    return this.written.filter((job, at) =>
      this.written.slice(0, at).some((other) => other > job && (other - job) % KEYS === 0),
    )
  }
}

describe('workers that exit', () => {
  test.each(VARIANTS)('cost at most four dead letters in ten minutes: %o', long, async (variant) => {
    const site = await Site.start(variant)
    await site.beginOutage('exit')
    await site.pass(TEN_MINUTES)
    await site.recover(70)
    expect(await site.dead()).toHaveLength(4)
    if (variant.orderKey !== 'none') expect(site.late).toEqual([])
  })

  test.each(fewerInCi(ORDERS))('cost one more dead letter for one success: %s', async (orderKey) => {
    const site = await Site.start({ orderKey, attemptsMax: 1 })
    site.restartMs = 300
    site.isBad = () => true
    await site.publish(6)
    site.startWorkers('exit', 2)
    await site.pass(10_000)
    site.isBad = () => site.written.length > 0
    await site.pass(15_000)
    expect([site.written.length, (await site.dead()).length]).toEqual([1, 2])
    site.isBad = () => false
    await site.recover(10)
  })

  test('share one pause among partitions, which outlasts a restart and ends with a success', async () => {
    const site = await Site.start({ orderKey: 'topic', attemptsMax: 1 })
    const { it, leader } = site.trial
    await it.world.resolve(divide(leader.node!, TENANT, FILTER, 0, 0))
    await site.beginOutage('exit')
    await site.pass(10_000)
    const machines = it.up
    for (const machine of machines) it.crash(machine)
    for (const machine of machines) it.start(machine)
    await it.untilReady()
    await site.pass(15_000)
    expect(await site.dead()).toHaveLength(1)
    await site.recover(10)
    site.isDown = true
    await site.trial.it.world.resolve(
      new DeadLetterAdmin(it.up[0]!.node!.dataPlane.parts.inbox.deadLetters, it.world.clock).retry(
        groupSource(GROUP),
        null,
      ),
    )
    await site.pass(8_000)
    expect(await site.dead()).toHaveLength(1)
  })
})

describe('bad jobs in a row', () => {
  const upTo = (length: number) => Array.from({ length }, (_, i) => i)

  async function expectDead(site: Site, bad: number, withinSeconds: number): Promise<void> {
    await site.recover(withinSeconds)
    expect((await site.dead()).sort((a, b) => a - b)).toEqual(upTo(bad))
  }

  test.each(
    fewerInCi([
      { orderKey: 'topic', workers: 3, bad: 4, attemptsMax: 1, restartMs: 100 },
      { orderKey: 'topic', workers: 3, bad: 10, attemptsMax: 5, restartMs: 1_000 },
      { orderKey: 'topic', workers: 1, bad: 5, attemptsMax: 2, restartMs: 6_000 },
      { orderKey: 'none', workers: 1, bad: 5, attemptsMax: 5, restartMs: 1_000 },
      { orderKey: 'none', workers: 1, bad: 5, attemptsMax: 2, restartMs: 6_000 },
      { orderKey: 'none', workers: 3, bad: 10, attemptsMax: 5, restartMs: 1_000 },
    ] as const),
  )('step aside, and are dead letters after a success: %o', async ({ workers, bad, restartMs, ...variant }) => {
    const site = await Site.start(variant)
    site.isBad = (job) => job < bad
    site.restartMs = restartMs
    await site.publish(60)
    site.startWorkers('exit', workers)
    const seconds = 20 + (bad * (variant.attemptsMax + 3) * restartMs) / 1_000
    if (variant.orderKey === 'none') {
      // The good jobs can all finish first, and each further dead letter then needs a new success.
      await site.trial.it.world.runUntil(() => site.acknowledged.size === 60 - bad, seconds * 1_000)
      for (let n = 0; n < 2 * bad && (await site.dead()).length < bad; n++) {
        await site.publish(1)
        await site.pass(2 * restartMs)
      }
    }
    await expectDead(site, bad, seconds)
    if (variant.orderKey !== 'none') expect(site.late).toEqual([])
  })

  test.each(ORDERS)('step aside in every partition: %s', long, async (orderKey) => {
    const site = await Site.start({ orderKey, attemptsMax: 1 })
    await site.trial.it.world.resolve(divide(site.trial.leader.node!, TENANT, FILTER, 0, 0))
    site.isBad = (job) => job < 10
    site.startWorkers('exit', WORKERS)
    await site.publish(10)
    for (const _ of upTo(20)) {
      await site.pass(2_000)
      await site.publish(10)
    }
    await expectDead(site, 10, 20)
  })

  test('without another job pause the group, until the pause is turned off', async () => {
    const site = await Site.start({ attemptsMax: 1 })
    const { world } = site.trial.it
    const { groups, inbox } = site.trial.leader.node!.dataPlane.parts
    const report = () => world.resolve(inbox.queues.report({ tenant: GROUP.tenant, inbox: groupInbox(GROUP) }))
    site.isBad = () => true
    site.restartMs = 100
    await site.publish(3)
    site.startWorkers('exit', 1)
    await site.pass(4_000)
    expect(await report()).toMatchObject({
      deadLetters: 1,
      messages: 2,
      consumers: 1,
      pausedUntilMs: expect.any(Number),
    })
    await world.resolve(groups.update(GROUP.tenant, 'jobs', { deadLetterPause: false }))
    await site.publish(2)
    await expectDead(site, 5, 4)
    expect(await report()).not.toHaveProperty('pausedUntilMs')
  })
})

describe('with workers that retry in place, only a job that was begun is late', () => {
  async function check(site: Site, outageMs: number, isOrdered: boolean): Promise<void> {
    await site.beginOutage('retry')
    await site.pass(outageMs)
    await site.recover(30)
    expect((await site.dead()).length).toBeLessThanOrEqual(4)
    if (!isOrdered) return
    expect(site.late.filter((job) => !site.begun.has(job))).toEqual([])
    expect(site.late.length).toBeLessThanOrEqual(WORKERS)
  }

  test("under the tenant's timeout", async () => check(await Site.start({ orderKey: 'topic' }, 1), 6_000, true))

  test.each(VARIANTS)('after ten minutes: %o', long, async (variant) =>
    check(await Site.start(variant), TEN_MINUTES, variant.orderKey !== 'none'),
  )
})

describe('workers that omit the PUBACK recover', () => {
  async function check(site: Site, outageMs: number, withinSeconds: number): Promise<void> {
    await site.beginOutage('omit')
    await site.pass(outageMs)
    await site.recover(withinSeconds)
    expect((await site.dead()).length).toBeLessThanOrEqual(4)
  }

  test("under the tenant's timeout", async () => check(await Site.start({ orderKey: 'topic' }, 1), 6_000, 10))

  const timed = VARIANTS.filter(({ orderKey, ackTimeoutSeconds }) => orderKey !== 'none' || ackTimeoutSeconds > 0)
  test.each(timed)('after ten minutes: %o', long, async (variant) =>
    check(await Site.start(variant), TEN_MINUTES, 2 * (variant.ackTimeoutSeconds || 60) + 15),
  )

  test.each(ORDERS.flatMap((orderKey) => [1, 20].map((receiveMaximum) => ({ orderKey, receiveMaximum }))))(
    'within ten timeouts and a reconnect if their Receive Maximum is full: %o',
    long,
    async (variant) => {
      const site = await Site.start({ ackTimeoutSeconds: 2, attemptsMax: 0, ...variant })
      // The backlog takes another second.
      site.workMs = 1
      await check(site, 150_000, 23)
    },
  )

  test.each(ORDERS)('without a further dead letter in any partition: %s', long, async (orderKey) => {
    const site = await Site.start({ orderKey, ackTimeoutSeconds: 2, attemptsMax: 1 })
    await site.trial.it.world.resolve(divide(site.trial.leader.node!, TENANT, FILTER, 0, 0))
    await site.beginOutage('omit', 10)
    await site.pass(40_000)
    await site.recover(30)
    expect(await site.dead()).toHaveLength(1)
  })
})

test.each(
  ORDERS.flatMap((orderKey) =>
    [
      { workers: 1, jobs: 3, workMs: 3_000 },
      { workers: 3, jobs: 3, workMs: 3_000 },
      { workers: 1, jobs: 1, workMs: 4_900 },
      { workers: 2, jobs: 1, workMs: 8_900 },
    ].flatMap((load) => [1, 100].map((receiveMaximum) => ({ orderKey, receiveMaximum, ...load }))),
  ),
)('jobs that take several timeouts finish: %o', long, async ({ workers, jobs, workMs, ...variant }) => {
  const site = await Site.start({ ackTimeoutSeconds: 1, attemptsMax: 3, ...variant })
  site.workMs = workMs
  site.startWorkers('exit', workers)
  await site.publish(jobs)
  const { world } = site.trial.it
  await world.runUntil(() => site.acknowledged.size === jobs, 90_000)
  await site.pass(500)
  expect(await site.dead()).toEqual([])
})

test.each(ORDERS.flatMap((orderKey) => [1, 3].map((workers) => ({ orderKey, workers }))))(
  'a job of 30 timeouts finishes if its attempts are unlimited: %o',
  long,
  async ({ orderKey, workers }) => {
    const site = await Site.start({ orderKey, ackTimeoutSeconds: 1, attemptsMax: 0, version: 4 })
    site.workMs = 30_000
    site.startWorkers('exit', workers)
    await site.publish(1)
    await site.pass(100_000)
    expect(site.acknowledged.size).toBe(1)
  },
)
