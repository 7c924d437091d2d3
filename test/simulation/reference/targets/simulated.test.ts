import { expect, onTestFinished, test } from 'vitest'
import { checkCluster, NO_SETUP, subscribeMs } from './contract.ts'
import { simulatedTarget } from './simulated.ts'
import type { Shape } from './target.ts'

const SHAPES: Shape[] = [
  { nodes: 1, workers: 0, diskMs: 5, clientMs: 5, thresholds: {} },
  { nodes: 1, workers: 2, diskMs: 5, clientMs: 5, thresholds: {} },
  { nodes: 3, workers: 0, diskMs: 5, clientMs: 5, thresholds: {} },
  { nodes: 3, workers: 2, diskMs: 5, clientMs: 5, thresholds: {} },
]

/** Runs the contract, and returns the nodes' logs with their times. */
async function logOf(shape: Shape): Promise<string[]> {
  const lines: string[] = []
  const target = await simulatedTarget(shape, 1, { onLogLine: (line) => lines.push(line) })
  await checkCluster(target, shape).finally(() => target.close())
  return [...lines, `${target.nowMs()} end`]
}

test.each(SHAPES)('the contract holds, and a seed repeats its run: %j', async (shape) => {
  expect(await logOf(shape)).toEqual(await logOf(shape))
})

test.each(SHAPES.slice(2))('no balancer acts and no SUBACK waits after a step has settled: %j', async (shape) => {
  const lines: string[] = []
  const target = await simulatedTarget(shape, 1, { onLogLine: (line) => lines.push(line) })
  onTestFinished(() => target.close())
  const rebalances = [2, 0, 5].map((choice) => () => target.rebalance(choice))
  for (const step of [async () => {}, () => target.drain(1), () => target.restart(0), ...rebalances]) {
    await target.run(step)
    lines.length = 0
    expect(await target.run(() => subscribeMs(target, 1))).toBeLessThan(200)
    await target.run(() => target.sleep(5_000))
    expect(lines.filter((line) => line.includes('Rebalancing range'))).toEqual([])
  }
})

test('work that never ends fails its run', async () => {
  const target = await simulatedTarget(SHAPES[0]!, 1)
  onTestFinished(() => target.close())
  await expect(target.run(() => new Promise(() => {}))).rejects.toThrow('has not ended after 1800000 simulated ms')
})

test('an exception in an event fails this run and all later ones', async () => {
  const target = await simulatedTarget(SHAPES[0]!, 1)
  onTestFinished(() => target.close())
  const work = async () => {
    const tenant = await target.createTenant(NO_SETUP)
    const socket = await tenant.dial(0, { data: () => {}, closed: () => expect.unreachable('planted') })
    socket!.reset()
    await target.sleep(1_000)
  }
  await expect(target.run(work)).rejects.toThrow('planted')
  await expect(target.run(async () => {})).rejects.toThrow('planted')
})
