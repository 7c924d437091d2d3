/** Runs the steps of `flockmq bench capacity`. */
import { errorMessage } from '../../base/errors.ts'
import type { Scenario } from '../context.ts'
import { planDevices } from '../plan.ts'
import { type LoadTest, runLoadTest } from '../remote/run.ts'
import { measureTraffic, openTraffic } from '../steady.ts'
import { failedStep, type Goal, measuredStep, nextRate, type Step } from './search.ts'

export interface CapacityTest extends Omit<LoadTest, 'onSample'> {
  goal: Goal
  onStep(step: Step): void
}

interface Search {
  steps: Step[]
  /** The error that ended the search early, or null. */
  error: string | null
  cleanedUp: boolean
}

/** Throws a BrokerError if the search fails before it has a step. */
export async function runCapacityTest(test: CapacityTest): Promise<Search> {
  const search: Search = { steps: [], error: null, cleanedUp: true }
  try {
    while (nextRate(search.steps, test.goal) !== null) await runSteps(test, search)
  } catch (error) {
    if (search.steps.length === 0) throw error
    search.error = errorMessage(error)
  }
  return search
}

/**
 * Connects the clients, and runs steps until one is incomplete. The step after that needs new sessions and topics, so
 * that it does not inherit a backlog.
 */
async function runSteps(test: CapacityTest, search: Search): Promise<void> {
  const { goal } = test
  /** The rate of the step in progress. */
  let rate: number | null = null
  const add = (step: Step) => {
    search.steps.push(step)
    test.onStep(step)
  }
  const scenario: Scenario = async (context) => {
    context.meter.latency.lateMicros = goal.targetMs * 1000
    const traffic = await openTraffic(context, planDevices(context.spec, context.run))
    context.signal?.throwIfAborted()
    rate = nextRate(search.steps, goal)!
    for (let duplicated = 0; ;) {
      const measured = await measureTraffic(context, traffic, rate)
      context.signal?.throwIfAborted()
      const step = measuredStep(rate, { ...measured, duplicated: measured.duplicated - duplicated }, goal)
      add(step)
      duplicated = measured.duplicated
      rate = step.complete ? nextRate(search.steps, goal) : null
      if (rate === null) return measured
    }
  }
  const onWarning = (message: string) => {
    search.cleanedUp = false
    test.onWarning(message)
  }
  try {
    await runLoadTest({ ...test, onSample: () => {}, onWarning }, scenario)
  } catch (error) {
    if (rate === null || test.signal.aborted) throw error
    add(failedStep(rate, errorMessage(error)))
  }
}
