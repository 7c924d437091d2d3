import { appendFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Reporter, SerializedError, TestModule } from 'vitest/node'
import { PROMISED_TESTS } from './promises.ts'
import { pathOf } from './stages.ts'

const SLOWEST_SHOWN = 15
const NAME_CHARACTERS_MAX = 200
const CAUSE_CHARACTERS_MAX = 600

/**
 * Reports one stage to `.ci/run`, in the directory CI_REPORTS: `counts` gets the numbers of passed and failed tests,
 * and `slowest` and `failures` get lines for the end of the log.
 */
export default class CiReporter implements Reporter {
  onTestRunEnd(modules: readonly TestModule[], unhandled: readonly SerializedError[]): void {
    const failure = (name: string, { message = '' }: { message?: string } = {}) =>
      `FAILED ${name}\n  ${message.replace(/\s+/g, ' ').slice(0, CAUSE_CHARACTERS_MAX)}\n`
    const failures = unhandled.map((error) => failure('outside a test', error))
    const files: [string, number][] = []
    const tests: [string, number][] = []
    let passed = 0
    for (const module of modules) {
      const path = module.relativeModuleId
      const { duration, collectDuration } = module.diagnostic()
      files.push([path, duration + collectDuration])
      // A file that does not load and a hook that throws have no failed test, so they count themselves.
      for (const suite of [module, ...module.children.allSuites()]) {
        if (suite.errors().length > 0) failures.push(failure(path, suite.errors()[0]))
      }
      for (const test of module.children.allTests()) {
        const { state, errors } = test.result()
        const name = `${path}: ${test.fullName.slice(0, NAME_CHARACTERS_MAX)}`
        const ms = test.diagnostic()?.duration ?? 0
        tests.push([name, ms])
        if (state === 'passed') passed++
        if (state === 'failed') failures.push(failure(`${name}, after ${Math.round(ms)} ms`, errors[0]))
      }
      for (const title of unkeptPromisesOf(module)) {
        failures.push(failure(path, { message: `promises.ts names "${title}", but no such test ran` }))
      }
    }
    const file = (name: string) => join(process.env.CI_REPORTS!, name)
    writeFileSync(file('counts'), `${passed} ${failures.length}\n`)
    writeFileSync(file('slowest'), `  slowest files:\n${slowest(files)}  slowest tests:\n${slowest(tests)}`)
    appendFileSync(file('failures'), failures.join(''))
  }
}

/** Returns the names from `promises.ts` whose tests in this file were renamed, skipped or made long. */
function unkeptPromisesOf(module: TestModule): string[] {
  const ran = [...module.children.allTests()].filter((test) => test.result().state !== 'skipped')
  return PROMISED_TESTS.filter(({ file }) => pathOf(file) === module.relativeModuleId)
    .map(({ title }) => title)
    .filter((title) => !ran.some(({ fullName }) => fullName.includes(title)))
}

function slowest(durations: [name: string, ms: number][]): string {
  return durations
    .sort(([, a], [, b]) => b - a)
    .slice(0, SLOWEST_SHOWN)
    .map(([name, ms]) => `${(ms / 1_000).toFixed(1).padStart(9)} s  ${name}\n`)
    .join('')
}
