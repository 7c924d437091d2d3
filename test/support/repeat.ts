import { ERRORS, type ErrorCode } from '../../src/base/errors.ts'
import { EXIT } from '../../src/command/exit.ts'
import type { Finished } from '../modules/cli/run-cli.ts'
import { until } from './wait.ts'

/** The code of a refusal: one from the error table, an MQTT reason code, or a closed or refused connection. */
export type Refusal = ErrorCode | number | 'DISCONNECTED'

/** The MQTT reason codes of a temporary refusal: implementation specific error, and server unavailable, busy or shutting down. */
const TEMPORARY_REASONS: readonly unknown[] = [0x83, 0x88, 0x89, 0x8b]
/** How Node.js, mqtt.js and `unlessClosed` report a closed or refused connection. */
const DISCONNECTED = /ECONNREFUSED|ECONNRESET|EPIPE|Connection closed|Couldn't connect to server|connack timeout/
/** The CLI prints no error code. These are its words for a temporary failure. */
const TEMPORARY_WORDS = [
  /retry|try again|try another node|\byet\b|feature gate/i,
  /timed out|no response|no leader|no quorum|knows no range|overloaded|shutting down|no longer cached/i,
  /server (unavailable|busy)|implementation specific error/i,
  /(?<!refused the )connection|not a known peer|request to .* failed: (?!an API token|HTTP 4)/i,
]

/**
 * Sends an idempotent request again while the broker refuses it with a code that allows a repeat, or with one of
 * `expected`. Any other result is returned, and any other error is thrown.
 *
 * The code is that of a `BrokerError` or an mqtt.js error, or of an HTTP problem. The problem can be in a
 * `Response`, in another result with a `status`, or in the message of an error.
 */
export async function repeatIfAllowed<Result>(
  request: () => Promise<Result>,
  expected: readonly Refusal[] = [],
): Promise<Result> {
  const allowsRepeat = (code: unknown) =>
    [...TEMPORARY_REASONS, ...expected].includes(code) || (ERRORS[code as ErrorCode]?.retry ?? 'never') !== 'never'
  let refusal = ''
  const attempt = async () => {
    try {
      const result = await request()
      if (((result as { status?: number } | undefined)?.status ?? 0) < 400) return { result }
      refusal = result instanceof Response ? await result.clone().text() : JSON.stringify(result)
      return allowsRepeat(codeIn(refusal)) ? null : { result }
    } catch (error) {
      refusal = String(error)
      if (allowsRepeat(codeOf(error))) return null
      throw error
    }
  }
  return (await until(() => `the request is no longer refused: ${refusal}`, attempt)).result
}

/** Repeats a request while its HTTP status or MQTT reason code is one of `refusals`, and returns the first other one. */
export async function repeatWhile(refusals: readonly number[], request: () => Promise<number>): Promise<number> {
  let code = 0
  await until(
    () => `the request is no longer refused with ${code}`,
    async () => !refusals.includes((code = await request())),
  )
  return code
}

/**
 * Runs an idempotent CLI command until it succeeds. It is repeated only after a temporary error, or one that matches
 * `expected`. Any other failure is thrown.
 */
export function repeatCommand(
  name: string,
  run: () => Promise<Finished>,
  expected: readonly RegExp[] = [],
): Promise<Finished> {
  let last: Finished | undefined
  return until(
    () => `"${name}" succeeds:\n${last?.stdout}${last?.stderr}`,
    async () => {
      last = await run()
      if (last.code === 0) return last
      if (failedTemporarily(last, expected)) return false
      throw new Error(`"${name}" exited with code ${last.code}: ${last.stderr}`)
    },
  )
}

/** Whether the error has an MQTT reason code or a code from the error table that is neither temporary nor expected. */
export function isPermanentRefusal(error: unknown, expected: readonly Refusal[] = []): boolean {
  const code = codeOf(error)
  // These MQTT codes also report an unexpected error, an overload, a drain and too many new connections.
  if ([...TEMPORARY_REASONS, 0x80, 0x97, 0x9c, 0x9f, ...expected].includes(code)) return false
  return typeof code === 'number' ? code >= 0x80 : ERRORS[code as ErrorCode]?.temporary === false
}

/** Whether a failed CLI command may be repeated: its error is temporary, or matches one of `expected`. */
function failedTemporarily({ code, stderr }: Finished, expected: readonly RegExp[]): boolean {
  if (code !== EXIT.failed) return code === EXIT.notRunning || code === EXIT.notReady
  // A listing fails without an error message if a node has not responded.
  return stderr === '' || [...TEMPORARY_WORDS, ...expected].some((words) => words.test(stderr))
}

function codeOf(error: unknown): unknown {
  const { code, packet } = error as { code?: unknown; packet?: { granted?: number[] } }
  const known = code ?? packet?.granted?.[0] ?? codeIn(String(error))
  return DISCONNECTED.test(String(known ?? error)) ? 'DISCONNECTED' : known
}

/** Finds the code of an HTTP problem, or the reason code in an error of the client in test/compat. */
function codeIn(text: string): string | number | undefined {
  const reasonCode = /was (?:refused|answered) with code (\d+)$/.exec(text)?.[1]
  return reasonCode === undefined ? /"code": ?"(\w+)"/.exec(text)?.[1] : Number(reasonCode)
}
