/** False in `npm test` and in CI, which leave out the long tests. `vitest.config.ts` sets the variable. */
export const RUNS_LONG_TESTS = process.env.SKIP_LONG_TESTS !== 'true'

/** Returns all cases, such as seeds or engines, or only the first `count` if the long tests are left out. */
export function fewerInCi<Case>(cases: readonly Case[], count = 1): Case[] {
  return RUNS_LONG_TESTS ? [...cases] : cases.slice(0, count)
}
