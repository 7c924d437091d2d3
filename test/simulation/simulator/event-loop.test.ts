import { expect, test } from 'vitest'
import { World } from './world.ts'

function busyProcess() {
  const world = new World({ seed: 1 })
  const process = world.process('busy', { finiteCpu: true })
  const clock = process.clock()
  const seen: string[] = []
  /** Returns a callback that records when it starts, and takes `ms`. */
  const work = (name: string, ms: number) => () => {
    seen.push(`${name} ${clock.monotonic()}`)
    process.loop!.spend(ms)
  }
  return { world, process, clock, seen, work }
}

test('a turn runs timers, one accept, the input that was ready, and then deferred work', async () => {
  const { world, process, clock, seen, work } = busyProcess()
  process.defer()(work('deferred', 1))
  for (const name of ['accept-a', 'accept-b']) process.guard(work(name, 1), 'accept')()
  for (const name of ['input-a', 'input-b']) process.guard(work(name, 10))()
  world.clock.after(5, process.guard(work('late-input', 1)))
  clock.after(2, work('timer', 1))
  await world.run(100)
  expect(seen).toEqual([
    'accept-a 0',
    'input-a 1',
    'input-b 11',
    'deferred 21',
    'timer 22',
    'accept-b 23',
    'late-input 24',
  ])
  expect(process.loop!.busyMs).toBe(25)
})

test('time that a process spends delays its own output, and no other process', async () => {
  const { world, process, clock, seen } = busyProcess()
  const other = world.process('other', { finiteCpu: true }).clock()
  other.after(3, () => seen.push(`other ${other.monotonic()}`))
  process.defer()(() => {
    const startMs = clock.now()
    process.loop!.spend(10)
    seen.push(`spent ${clock.now() - startMs}`)
    world.clock.after(1, () => seen.push(`packet ${world.elapsedMs}`))
  })
  await world.run(100)
  expect(seen).toEqual(['spent 10', 'other 3', 'packet 11'])
})

test('promise callbacks are charged before the next callback starts', async () => {
  const { world, process, seen, work } = busyProcess()
  process.defer()(() => void Promise.resolve().then(work('promise', 7)))
  process.defer()(work('next', 0))
  await world.run(100)
  expect(seen).toEqual(['promise 0', 'next 7'])
})

test('a timer that is already due can be cancelled, and a crash drops what waits', async () => {
  const { world, process, clock, seen, work } = busyProcess()
  const cancel = clock.after(1, work('cancelled', 0))
  process.guard(work('input', 10))()
  process.defer()(cancel)
  clock.after(20, work('timer', 10))
  clock.after(21, work('dropped', 0))
  world.clock.after(25, () => process.crash())
  await world.run(100)
  expect(seen).toEqual(['input 0', 'timer 20'])
})
