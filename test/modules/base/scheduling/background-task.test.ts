import { expect, onTestFinished, test, vi } from 'vitest'
import { BackgroundTask, type Next } from '../../../../src/base/scheduling/background-task.ts'
import { backoffMs } from '../../../../src/base/scheduling/backoff.ts'
import { ManualClock } from '../../plugin/helpers.ts'

/** Creates a task on a clock that starts at 0. `began` has the time of each round. */
function taskOf(
  round: (task: BackgroundTask) => Next | Promise<Next>,
  failed?: (error: unknown, failures: number) => Next,
) {
  const clock = new ManualClock()
  clock.nowMs = 0
  const began: number[] = []
  const run = () => {
    began.push(clock.nowMs)
    return round(task)
  }
  const task: BackgroundTask = new BackgroundTask(clock, run, failed)
  return { clock, task, began }
}

/** Creates a task whose rounds last until the test calls `end`, with a result or an error. */
function slowTask(failed?: (error: unknown, failures: number) => Next) {
  let settle = (_: Next | Error) => {}
  const round = () =>
    new Promise<Next>((resolve, reject) => {
      settle = (result) => (result instanceof Error ? reject(result) : resolve(result))
    })
  const it = taskOf(round, failed)
  const end = (result: Next | Error) => {
    settle(result)
    return it.task.running
  }
  return { ...it, end }
}

test('a task is idle until it is woken, and after a round that returns null', () => {
  const delays = [10, 30, null]
  const { clock, task, began } = taskOf(() => delays.shift())
  expect([task.state, clock.pending]).toEqual(['idle', 0])
  task.wake(5)
  expect(task.state).toBe('scheduled')
  clock.advance(1_000)
  expect([began, task.state, clock.pending]).toEqual([[5, 15, 45], 'idle', 0])
})

test('a wake leaves the scheduled round alone, a hurry only brings it forward, and a run replaces it', () => {
  const { clock, task, began } = taskOf(() => 100)
  task.run()
  task.wake(0)
  task.hurry(101)
  clock.advance(100)
  task.hurry(20)
  clock.advance(50)
  task.run()
  clock.advance(100)
  expect([began, clock.pending]).toEqual([[0, 100, 120, 150, 250], 1])
})

test('aligned tasks share one timer, and a late round learns when it was due', () => {
  const clock = new ManualClock()
  const due: number[] = []
  const round = (dueMs: number) => void due.push(dueMs)
  clock.nowMs = 430
  new BackgroundTask(clock, round).wake({ periodMs: 100 })
  new BackgroundTask(clock, round).wake({ periodMs: 250 })
  new BackgroundTask(clock, round).wake({ atMs: 500 })
  expect(clock.pending).toBe(1)
  new BackgroundTask(clock, round).wake({ atMs: 400 })
  clock.advance(70)
  expect(due).toEqual([400, 500, 500, 500])
})

test('a delay counts from the end of its round, and replaces a wake during that round', async () => {
  const { clock, task, began, end } = slowTask()
  task.run()
  task.wake(0)
  task.run()
  clock.advance(30)
  expect(task.state).toBe('running')
  await end(100)
  clock.advance(100)
  expect(began).toEqual([0, 130])
})

test.each(['wake', 'run'] as const)('a %s during a round that returns null is not lost', async (method) => {
  const { clock, task, began, end } = slowTask()
  task.run()
  task[method](0)
  clock.advance(30)
  await end(null)
  clock.advance(0)
  await end(null)
  expect([began, task.state]).toEqual([[0, 30], 'idle'])
})

test('a hurry counts from its call, and a round that falls due waits for the one in progress', async () => {
  const { clock, task, began, end } = slowTask()
  task.run()
  task.hurry(50)
  clock.advance(30)
  await end(100)
  clock.advance(20)
  task.hurry(50)
  clock.advance(200)
  expect(began).toEqual([0, 50])
  await end(100)
  clock.advance(0)
  expect(began).toEqual([0, 50, 250])
})

test('a cancelled task can be woken again, and a stopped one cannot', () => {
  const { clock, task, began } = taskOf(() => 100)
  task.wake(10)
  task.cancel()
  task.wake(20)
  clock.advance(50)
  task.stop()
  task.wake(0)
  task.hurry()
  task.run()
  expect([began, task.state, clock.pending]).toEqual([[20], 'stopped', 0])
})

test('a round can stop its own task', () => {
  const { clock, task } = taskOf((self) => {
    self.stop()
    return 100
  })
  task.run()
  expect(clock.pending).toBe(0)
})

test.each([100, new Error('closed')])('a round that ends with %s after a stop has no effect', async (result) => {
  const { clock, task, end } = slowTask(() => expect.unreachable())
  task.run()
  task.wake(0)
  task.stop()
  expect(task.running).not.toBeNull()
  await end(result)
  expect([task.running, clock.pending]).toEqual([null, 0])
})

test('failures are counted for the backoff until a round succeeds', async () => {
  const { clock, task, began, end } = slowTask((_, failures) => backoffMs(failures, 10, 30))
  const error = new Error('no quorum')
  task.run()
  for (const [result, delayMs] of [
    [error, 10],
    [error, 20],
    [error, 30],
    [5, 5],
    [error, 10],
  ] as const) {
    task.wake(0)
    await end(result)
    clock.advance(delayMs)
  }
  expect(began).toEqual([0, 10, 30, 60, 65, 75])
})

test('a synchronous round that throws is retried too', () => {
  const { clock, task, began } = taskOf(
    () => expect.unreachable(),
    (_, failures) => (failures < 3 ? 10 : null),
  )
  task.run()
  clock.advance(100)
  expect(began).toEqual([0, 10, 20])
})

test('without a handler an error is not caught, and the task stays usable', async () => {
  const sync = taskOf(() => expect.unreachable('broken'))
  expect(() => sync.task.run()).toThrow('broken')
  const slow = slowTask()
  slow.task.run()
  await expect(slow.end(new Error('broken'))).rejects.toThrow('broken')
  expect([sync.task.state, slow.task.state]).toEqual(['idle', 'idle'])
})

test('a timer that fires although it was cancelled leaves no second timer, and does not outlive a stop', () => {
  const callbacks: (() => void)[] = []
  const pending = new Set<number>()
  let rounds = 0
  const after = (_: number, callback: () => void) => {
    const id = callbacks.push(callback)
    pending.add(id)
    return () => void pending.delete(id)
  }
  const task = new BackgroundTask({ after, monotonic: () => 0 }, () => ++rounds)
  task.wake(20)
  task.hurry(10)
  callbacks[0]!()
  expect([rounds, [...pending]]).toEqual([1, [3]])
  task.stop()
  callbacks[2]!()
  expect([rounds, pending.size]).toEqual([1, 0])
})

test('an asynchronous round is awaited in a program that has replaced the global Promise', async () => {
  const { clock, task } = taskOf(async () => null)
  vi.stubGlobal('Promise', class extends Promise<unknown> {})
  onTestFinished(() => void vi.unstubAllGlobals())
  task.run()
  vi.unstubAllGlobals()
  expect(task.state).toBe('running')
  await task.running
  expect([task.state, clock.pending]).toEqual(['idle', 0])
})
