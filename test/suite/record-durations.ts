import { existsSync, writeFileSync } from 'node:fs'
import type { Reporter, TestModule } from 'vitest/node'
import { DURATIONS, DURATIONS_PATH } from './durations.ts'

/** A reporter that records the duration of each file that passed, and forgets files that no longer exist. */
export default class RecordDurations implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    const seconds = { ...DURATIONS }
    for (const module of modules) {
      if (module.state() === 'passed')
        seconds[module.relativeModuleId] = Math.round(module.diagnostic().duration / 1_000)
    }
    const paths = Object.keys(seconds).filter(existsSync).sort()
    writeFileSync(DURATIONS_PATH, `${JSON.stringify(seconds, paths, 2)}\n`)
  }
}
