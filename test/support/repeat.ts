import { ERRORS, type ErrorCode } from '../../src/base/errors.ts'
import { until } from './wait.ts'

/** The MQTT reason codes of a temporary refusal: implementation specific error, server unavailable and server busy. */
const TEMPORARY_REASONS: readonly unknown[] = [0x83, 0x88, 0x89]

/**
 * Sends an idempotent request again while the broker refuses it with a code that allows a repeat. Any other result is
 * returned, and any other error is thrown.
 *
 * The code is that of a `BrokerError` or an mqtt.js error, or of an HTTP problem. The problem can be in a
 * `Response`, in another result with a `status`, or in the message of an error.
 */
export async function repeatIfAllowed<Result>(request: () => Promise<Result>): Promise<Result> {
  let refusal = ''
  const attempt = async () => {
    try {
      const result = await request()
      if (((result as { status?: number } | undefined)?.status ?? 0) < 400) return { result }
      refusal = result instanceof Response ? await result.clone().text() : JSON.stringify(result)
      return allowsRepeat(codeIn(refusal)) ? null : { result }
    } catch (error) {
      refusal = String(error)
      if (allowsRepeat((error as { code?: unknown }).code ?? codeIn(refusal))) return null
      throw error
    }
  }
  return (await until(() => `the request is no longer refused: ${refusal}`, attempt)).result
}

function codeIn(text: string): string | undefined {
  return /"code":"(\w+)"/.exec(text)?.[1]
}

function allowsRepeat(code: unknown): boolean {
  return TEMPORARY_REASONS.includes(code) || (ERRORS[code as ErrorCode]?.retry ?? 'never') !== 'never'
}
