import { ApiError } from './client.ts'

/** Maximum attempts of a change whose version is overtaken between its read and its write. */
const ATTEMPTS_MAX = 4

/** Whether a request failed because its `version` was outdated. */
export function isOutdated(error: unknown): boolean {
  return error instanceof ApiError && 'currentVersion' in error.problem
}

/** Runs a change that reads a version and writes with it. It is repeated if another change came in between. */
export async function withCurrentVersion<Result>(change: () => Promise<Result>): Promise<Result> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await change()
    } catch (error) {
      if (!isOutdated(error) || attempts === ATTEMPTS_MAX) throw error
    }
  }
}
