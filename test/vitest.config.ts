import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/**
 * Test files that are short but run for minutes. Vitest starts the largest files first, so these would start last and
 * leave the other workers idle.
 */
const SLOW = ['test/console/console.test.ts', 'test/chaos/chaos.test.ts']

class SlowFilesFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const isSlow = ({ moduleId }: TestSpecification) => SLOW.some((path) => moduleId.endsWith(path))
    const sorted = await super.sort(files)
    return [...sorted.filter(isSlow), ...sorted.filter((file) => !isSlow(file))]
  }
}

export default defineConfig({
  test: {
    // The simulations allocate many short-lived objects, and run faster with a larger young generation.
    execArgv: ['--min-semi-space-size=64', '--max-semi-space-size=128'],
    sequence: { sequencer: SlowFilesFirst },
  },
})
