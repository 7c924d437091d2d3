import { relative } from 'node:path'
import { configDefaults, defineConfig } from 'vitest/config'
import { BaseSequencer, parseCLI, type TestSpecification } from 'vitest/node'
import { plainExports } from './plain-exports.ts'
import { expectedSeconds, filesOf } from './suite/groups.ts'
import { WAIT_MS_MAX } from './suite/timeouts.ts'

/** Starts the longest files first, so that no worker is idle at the end of a run. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return files
      .map((file) => ({ file, seconds: expectedSeconds(relative('.', file.moduleId).replaceAll('\\', '/')) }))
      .sort((a, b) => b.seconds - a.seconds || a.file.moduleId.localeCompare(b.file.moduleId))
      .map(({ file }) => file)
  }
}

/** `--mode=quick` and `--mode=slow` select a group, unless the command line names files. */
function included(mode: string): string[] {
  if (mode !== 'quick' && mode !== 'slow') return configDefaults.include
  const { filter } = parseCLI(['vitest', ...process.argv.slice(2)])
  return filter.length > 0 ? configDefaults.include : filesOf(mode)
}

export default defineConfig(({ mode }) => ({
  plugins: [plainExports],
  test: {
    include: included(mode),
    globalSetup: ['test/suite/await-tools.ts', 'test/worker-sources.js'],
    setupFiles: ['test/suite/property-seed.ts', 'test/suite/node-logs.ts', 'test/suite/wait-timeout.ts'],
    expect: { poll: { timeout: WAIT_MS_MAX } },
    execArgv: [
      // The simulations allocate many short-lived objects, and run faster with a larger young generation.
      '--min-semi-space-size=64',
      '--max-semi-space-size=128',
      // A worker runs hundreds of files. It should neither collect its large heap often nor compile the broker twice.
      '--initial-old-space-size=512',
      '--no-flush-bytecode',
    ],
    sequence: { sequencer: LongestFirst },
  },
}))
