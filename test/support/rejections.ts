import { onTestFinished } from 'vitest'

/** Collects the unhandled rejections of the current test, which would otherwise fail the run. */
export function collectRejections(): unknown[] {
  const rejections: unknown[] = []
  const others = process.listeners('unhandledRejection')
  process.removeAllListeners('unhandledRejection').on('unhandledRejection', (error) => rejections.push(error))
  onTestFinished(() => {
    process.removeAllListeners('unhandledRejection')
    for (const listener of others) process.on('unhandledRejection', listener)
  })
  return rejections
}
