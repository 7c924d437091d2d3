import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { plainExports } from './plain-exports.ts'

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
  plugins: [plainExports],
  test: {
    execArgv: [
      // The simulations allocate many short-lived objects, and run faster with a larger young generation.
      '--min-semi-space-size=64',
      '--max-semi-space-size=128',
      // A worker runs hundreds of files. It should neither collect its large heap often nor compile the broker twice.
      '--initial-old-space-size=512',
      '--no-flush-bytecode',
    ],
    sequence: { sequencer: SlowFilesFirst },
  },
})
