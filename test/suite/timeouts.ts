/** The default timeout of `expect.poll` and `vi.waitFor`. It only ends a hang. */
export const WAIT_MS_MAX = 30_000
