import { record } from './results.js'

const CAUSE_CHARACTERS_MAX = 300

const failure = (name, error) =>
  `${name}: ${String(error?.message).replace(/\s+/g, ' ').slice(0, CAUSE_CHARACTERS_MAX)}`

/** Records each file as soon as it ends, so that an interrupted run keeps its results. `all.js` sets the variables. */
export default class ResultsReporter {
  #isCancelled = false

  onInit(vitest) {
    // A cancelled file ends with its remaining tests skipped, and would look as if it had passed.
    vitest.onCancel(() => {
      this.#isCancelled = true
    })
  }

  onTestModuleEnd(module) {
    if (this.#isCancelled) return
    const tests = (state) => [...module.children.allTests(state)]
    if (tests('pending').length > 0) return
    // A file that does not load and a hook that throws have no failed test.
    const suiteErrors = [module, ...module.children.allSuites()].flatMap((suite) => suite.errors())
    this.#record(module.relativeModuleId, {
      seconds: Math.round(module.diagnostic().duration / 1_000),
      passed: tests('passed').length,
      skipped: tests('skipped').length,
      failures: [
        ...tests('failed').map((test) => failure(test.fullName, test.result().errors[0])),
        ...suiteErrors.map((error) => failure('outside a test', error)),
      ],
    })
  }

  /** An unhandled error fails the file that was running, or all files if Vitest does not know which that was. */
  onTestRunEnd(modules, unhandled) {
    if (this.#isCancelled) return
    for (const error of unhandled) {
      const running = modules.filter(({ moduleId }) => moduleId === error.VITEST_TEST_PATH)
      for (const module of running.length > 0 ? running : modules) {
        this.#record(module.relativeModuleId, { failures: [failure('unhandled error', error)] })
      }
    }
  }

  #record(path, result) {
    record(process.env.TEST_RESULTS_FILE, { path, tree: process.env.TEST_RESULTS_TREE, ...result })
  }
}
