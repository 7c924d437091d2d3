import { Violation } from '../../simulation/stores/violation.ts'
import { NodeExited } from '../../support/node-process.ts'
import { isPermanentRefusal, type Refusal } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

/**
 * Repeats `attempt` until it succeeds, as a client would. A {@link Violation} or a crash loop is never retried, and a
 * permanent refusal only if it is one of `expected`.
 */
export async function retry<Result>(
  what: string,
  attempt: () => Promise<Result>,
  expected: readonly Refusal[] = [],
): Promise<Result> {
  const isFinal = (error: unknown) => error instanceof Violation || error instanceof NodeExited
  let failure = ''
  const succeeds = async () => {
    try {
      return { result: await attempt() }
    } catch (error) {
      if (isFinal(error)) throw error
      failure = (error as Error).message
      if (isPermanentRefusal(error, expected)) throw new Violation(`Refused while waiting until ${what}: ${failure}`)
      return null
    }
  }
  try {
    return (await until(() => `${what}: ${failure}`, succeeds)).result
  } catch (error) {
    throw isFinal(error) ? error : new Violation((error as Error).message)
  }
}
