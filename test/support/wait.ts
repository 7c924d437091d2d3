/**
 * The one way to wait in real time. It does not import vitest, because the chaos, damage and upgrade runs use it too.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { inspect } from 'node:util'

/** Only ends a hang. A deadline that the product promises is asserted on a simulated clock. */
export const WAIT_MS_MAX = 240_000
const PAUSE_MS_MAX = 500

type Truthy<Value> = Exclude<Awaited<Value>, false | null | undefined>
type Description = string | (() => string)

/**
 * Waits until `condition` returns a truthy value, and returns that value. An error that it throws ends the wait.
 * `what` completes "Timed out waiting until". A function is called at the timeout, so it can describe the last state.
 */
export function until<Value>(what: Description, condition: () => Value): Promise<Truthy<Value>>
/**
 * Waits until `assertions` no longer throws, and returns its result. A result of `false`, `null` or 0 counts as a
 * failed assertion, so a plain comparison needs no `expect`. A condition that can be `undefined` needs the other form.
 */
export function until<Value>(assertions: () => Value): Promise<Exclude<Awaited<Value>, false | null>>
export async function until(first: Description | (() => unknown), condition?: () => unknown): Promise<unknown> {
  // Created before the first await, so that its stack shows the caller.
  const timeout = new Error()
  let seen = 'the first check has not returned'
  let isOver = false

  const poll = async (): Promise<unknown> => {
    const beganMs = performance.now()
    while (!isOver) {
      const checkBeganMs = performance.now()
      try {
        const value = await (condition ?? (first as () => unknown))()
        if (condition ? value : value !== false && value !== null && value !== 0) return value
        seen = inspect(value)
        delete timeout.cause
      } catch (error) {
        if (condition) throw error
        seen = String(error)
        timeout.cause = error
      }
      // Checks compete with the product for CPU time, so a long wait or a costly check pauses for longer.
      const nowMs = performance.now()
      await delay(Math.min(Math.max((nowMs - beganMs) / 10, nowMs - checkBeganMs), PAUSE_MS_MAX))
    }
    return undefined
  }

  let timer: NodeJS.Timeout | undefined
  const hang = new Promise<void>((resolve) => (timer = setTimeout(resolve, WAIT_MS_MAX))).then(() => {
    const what = condition && typeof first === 'function' ? first() : first
    timeout.message = `Timed out waiting until ${what}\nLast seen: ${seen}`
    timeout.stack = timeout.stack!.replace(/^.*/, () => String(timeout))
    throw timeout
  })
  try {
    return await Promise.race([poll(), hang])
  } finally {
    isOver = true
    clearTimeout(timer)
  }
}
