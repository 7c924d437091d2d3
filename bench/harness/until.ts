const POLL_MS = 10
const WAIT_MS_MAX = 60_000

export async function until(what: string, condition: () => Promise<boolean>, msMax = WAIT_MS_MAX): Promise<void> {
  const endMs = performance.now() + msMax
  while (!(await condition())) {
    if (performance.now() > endMs) throw new Error(`Timed out waiting until ${what}`)
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  }
}
