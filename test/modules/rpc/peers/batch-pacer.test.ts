import { expect, test } from 'vitest'
import { BatchPacer } from '../../../../src/rpc/peers/batch-pacer.ts'
import { World } from '../../../simulation/simulator/world.ts'

/** Returns a pacer whose event loop has this utilization, and whose writes queue for `delayMs`. */
async function pacerWith(utilization: number, delayMs: number) {
  const world = new World({ seed: 1 })
  const { clock } = world
  const load = { utilization, delayMs }
  let busyMs = 0
  const pacer = new BatchPacer({ clock, defer: world.defer, busyMs: () => busyMs })
  pacer.delay.record('range', 1, clock.monotonic())
  /** Calls `act` once in every millisecond. */
  const run = async (ms: number, act = () => {}) => {
    for (let i = 0; i < ms; i++) {
      busyMs += load.utilization
      pacer.delay.record('range', 1 + load.delayMs, clock.monotonic())
      act()
      await world.run(1)
    }
  }
  /** Requests a flush in every millisecond for a second, and returns how many ran. */
  const flushes = async (schedule: (callback: () => void) => void) => {
    let count = 0
    let isScheduled = false
    const flush = () => {
      isScheduled = false
      count++
    }
    await run(1_000, () => {
      if (!isScheduled) schedule(flush)
      isScheduled = true
    })
    const inTime = count
    await run(200)
    expect(isScheduled).toBe(false)
    return inTime
  }
  await run(200)
  return { world, pacer, load, run, flushes }
}

test.each([
  { node: 'is idle, although its writes queue', utilization: 0.1, delayMs: 400, rounds: 1_000, broadcasts: 1_000 },
  { node: 'is busy without a queue', utilization: 1, delayMs: 0, rounds: 1_000, broadcasts: 1_000 },
  { node: 'is busy with a short queue', utilization: 1, delayMs: 82, rounds: 200, broadcasts: 25 },
  { node: 'is busy with a very long queue', utilization: 1, delayMs: 5_000, rounds: 40, broadcasts: 7 },
])('flushes in a second if the node $node', async ({ utilization, delayMs, rounds, broadcasts }) => {
  const { pacer, flushes } = await pacerWith(utilization, delayMs)
  expect(Math.abs((await flushes(pacer.work)) - rounds)).toBeLessThanOrEqual(1)
  expect(Math.abs((await flushes((flush) => pacer.send(flush))) - rounds)).toBeLessThanOrEqual(1)
  expect(Math.abs((await flushes((flush) => pacer.broadcast(flush))) - broadcasts)).toBeLessThanOrEqual(1)
})

test('a round sends after its work, including what that work has produced', async () => {
  const { world, pacer, run } = await pacerWith(1, 400)
  pacer.work(() => {})
  await run(1)
  const seen: string[] = []
  const startMs = world.elapsedMs
  const note = (name: string) => () => void seen.push(`${name} ${world.elapsedMs - startMs}`)
  pacer.send(note('earlier send'))
  pacer.work(() => {
    note('work')()
    pacer.send(note('its send'))
    pacer.work(note('its work'))
  })
  await run(100)
  expect(seen).toEqual(['work 24', 'earlier send 24', 'its send 24', 'its work 49'])
})

test('nothing is held once the node is idle again', async () => {
  const { pacer, load, run, flushes } = await pacerWith(1, 400)
  expect(await flushes(pacer.work)).toBeLessThan(50)
  load.utilization = 0
  await run(1_000)
  expect(await flushes(pacer.work)).toBe(1_000)
})

test.each([
  { nodes: 1, rounds: 40 },
  { nodes: 3, rounds: 40 },
  { nodes: 4, rounds: 27 },
  { nodes: 6, rounds: 24 },
  { nodes: 32, rounds: 24 },
])('a busy node makes $rounds rounds a second in a cluster of $nodes', async ({ nodes, rounds }) => {
  const { pacer, flushes } = await pacerWith(1, 5_000)
  pacer.delay.setNodes(nodes)
  expect(Math.abs((await flushes(pacer.work)) - rounds)).toBeLessThanOrEqual(1)
})
