import { createHash, type Hash } from 'node:crypto'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { ChangeFilter } from '../../../src/features/rules/change-filter.ts'
import { RecordBatch } from '../../../src/features/rules/record-batch.ts'
import { LastValues } from '../../../src/retain/last-values.ts'
import { CLAIM_MS } from '../../../src/retain/store/last-value.ts'
import { fewerInCi } from '../../suite/long.ts'
import { runChanged } from './changed-check.ts'
import type { Machine } from './node.ts'
import type { Plan } from './plan.ts'
import { saveRules } from './save-rules.ts'
import { connected, type ScriptedClient, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'

const RULE = { name: 'c', filter: 'in', changed: 'text', publish: { topic: 'out' } }

test.each(
  fewerInCi<[string, number, Plan['meanMs']]>([
    ['crashes and power loss', 1, { crash: 2_000, 'power loss': 2_000, 'slow disk': 1_000 }],
    [
      'partitions, splits and transfers',
      2,
      { 'symmetric partition': 1_500, pause: 3_000, transfer: 400, split: 1_000 },
    ],
  ]),
)('no change is hidden through %s', async (_, seed, meanMs) => {
  expect((await runChanged(seed, { nodes: 3, durationMs: 4_000, meanMs })).changedSkipped).toBeGreaterThan(0)
})

test('a planted bug is caught: a value does not count while `when` is false', { tags: 'long' }, async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(RecordBatch.prototype, 'passed').mockReturnValue()
  await expect(runChanged(1, { nodes: 3, durationMs: 5_000, meanMs: {} })).rejects.toThrow('M15: hidden')
})

test('a planted bug is caught: only the output topic has a value', async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  const { hold } = ChangeFilter.prototype
  vi.spyOn(ChangeFilter.prototype, 'hold').mockImplementation(function (this: ChangeFilter, tenant, held, candidates) {
    return hold.call(
      this,
      tenant,
      held,
      candidates.map((each) => ({ ...each, keys: each.keys.slice(0, 1) })),
    )
  })
  await expect(runChanged(1, { nodes: 3, durationMs: 2_000, meanMs: {} })).rejects.toThrow('M15: hidden')
})

describe('with a publisher on each of two nodes', () => {
  async function start(rule: object = RULE) {
    onTestFinished(() => void vi.restoreAllMocks())
    const it = await settledCluster(1, 3)
    await it.world.resolve(saveRules(it, [rule], TENANT))
    const [first, second, third] = it.machines as [Machine, Machine, Machine]
    const { got } = await connected(it, third, { id: 'reader', filters: ['out'] })
    const [a, b] = [await connected(it, first, { id: 'a' }), await connected(it, second, { id: 'b' })]
    /** Sends the values without waiting for each other, and returns whether all are acknowledged. */
    const send = async (client: ScriptedClient, ...values: string[]) => {
      const answers = await it.world.resolve(Promise.all(values.map((value) => client.publish('in', value))))
      await it.world.run(50)
      return answers.every(({ code }) => code < 0x80)
    }
    const { lastValues } = first.node!.dataPlane.parts.retain as unknown as { lastValues: LastValues }
    return { it, first, got, a, b, send, step: vi.spyOn(lastValues, 'step') }
  }
  const sendQos0 = (client: ScriptedClient, payload: string) =>
    client.send({ cmd: 'publish', topic: 'in', payload, qos: 0, retain: false, dup: false })

  test('alternating and pipelined values give exactly their changes, and other topics use no memory', async () => {
    const { it, got, a, b, send, step } = await start()
    await it.world.resolve(a.publish('other', 'x'))
    expect(step).not.toHaveBeenCalled()
    for (const [i, value] of [...'1011001'].entries()) await send(i % 2 === 0 ? a : b, value)
    await send(a, ...'1122212333'.repeat(5))
    await send(b, '3')
    expect(got.join('')).toBe(`1010${'12123'.repeat(5)}`)
  })

  test('`orEvery` counts from the last output of any node', async () => {
    const { it, got, a, b, send } = await start({ ...RULE, orEvery: 3 })
    const counts: number[] = []
    for (const client of [a, b, b, a, a]) {
      await send(client, 'same')
      counts.push(got.length)
      await it.world.run(2_000)
    }
    expect(counts).toEqual([1, 1, 2, 2, 3])
  })

  test.each([
    ['claim', 'OFF', ['ON', 'OFF']],
    ['settle', 'ON', ['ON', 'OFF', 'ON']],
  ])('a crash at the %s step hides nothing, and filtering resumes', async (op, next, expected) => {
    const { it, first, got, a, b, send, step } = await start()
    await send(b, 'ON')
    step.mockImplementation(async function (this: LastValues, ...args) {
      const result = args[2].op === 'claim' ? await LastValues.prototype.step.apply(this, args) : null
      return args[2].op === op ? new Promise(() => {}) : result!
    })
    void a.publish('in', 'OFF')
    await it.world.run(500)
    it.crash(first)
    await it.world.run(5_000)
    expect([await send(b, next), got]).toEqual([true, expected])
    await it.world.run(CLAIM_MS)
    await send(b, 'new')
    await send(b, 'new')
    expect(got).toEqual([...expected, 'new'])
  })

  test('a node that cannot reach the memory publishes, does not acknowledge, and erases the value later', async () => {
    const { it, got, a, b, send, step } = await start()
    await send(b, 'ON')
    step.mockRejectedValue(new BrokerError('NO_QUORUM', 'no quorum'))
    expect([await send(a, 'OFF'), got]).toEqual([false, ['ON', 'OFF']])
    step.mockRestore()
    await it.world.run(2_000)
    await send(b, 'ON')
    await send(a, 'ON')
    expect(got).toEqual(['ON', 'OFF', 'ON'])
  })

  test('while the memory hangs, neither a will nor a changed rule overtakes a held output', async () => {
    const { it, first, got, a, step } = await start()
    const will = { topic: 'out', payload: Buffer.from('will'), qos: 0 } as const
    const device = await connected(it, first, { id: 'device', will })
    step.mockReturnValue(new Promise(() => {}))
    sendQos0(device, 'last')
    await it.world.run(50)
    device.leave('cut')
    await it.world.runUntil(() => got.length === 2)
    sendQos0(a, 'held')
    await it.world.run(50)
    await it.world.resolve(saveRules(it, [{ name: 'c', filter: 'in', publish: RULE.publish }], TENANT))
    sendQos0(a, 'plain')
    await it.world.runUntil(() => got.length === 4)
    expect(got).toEqual(['last', 'will', 'held', 'plain'])
  })

  test('no value of 0.4.0, whose digests lack the text `+inputs`, is trusted', async () => {
    const { got, a, send } = await start()
    const prototype: Hash = Object.getPrototypeOf(createHash('sha256'))
    const { update } = prototype
    const asEarlierRelease = vi.spyOn(prototype, 'update').mockImplementation(function (this: Hash, data, encoding) {
      return update.call(this, typeof data === 'string' ? data.replace('+inputs\0', '\0') : data, encoding)
    })
    for (let i = 0; i < 2; i++) await send(a, 'ON')
    expect(got).toEqual(['ON'])
    asEarlierRelease.mockRestore()
    for (let i = 0; i < 2; i++) await send(a, 'ON')
    expect(got).toEqual(['ON', 'ON'])
  })
})
