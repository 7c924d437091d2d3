import { relative, resolve } from 'node:path'
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { BaseSequencer, parseCLI, type TestSpecification } from 'vitest/node'
import { DURATIONS } from './suite/durations.ts'
import { plainExports } from './suite/plain-exports.ts'
import { isLong, STAGES, type Stage, stageOf, testFiles } from './suite/stages.ts'

/** Starts the longest files first, so that no worker is idle at the end of a stage. A new file may be one. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return files
      .map((file) => ({ file, seconds: DURATIONS[relative('.', file.moduleId).replaceAll('\\', '/')] ?? Infinity }))
      .sort((a, b) => b.seconds - a.seconds || a.file.moduleId.localeCompare(b.file.moduleId))
      .map(({ file }) => file)
  }
}

/** Returns what `--mode` selects. `quick` and `slow` yield to files that the command line names. */
function selectionOf(mode: string): { stages: readonly Stage[]; skipsLong: boolean } {
  const namesFiles = parseCLI(['vitest', ...process.argv.slice(2)]).filter.length > 0
  if (mode === 'quick' && !namesFiles) return { stages: ['quick'], skipsLong: true }
  if (mode === 'slow' && !namesFiles) return { stages: STAGES.slice(1), skipsLong: false }
  return { stages: STAGES, skipsLong: mode === 'ci' }
}

function projectOf(stage: Stage, files: readonly string[], skipsLong: boolean): TestProjectInlineConfiguration {
  return {
    // The mode is part of the module cache's key, and all stages should share that cache.
    mode: 'test',
    plugins: [plainExports],
    test: {
      name: stage,
      include: files.filter((path) => stageOf(path) === stage),
      sequence: { groupOrder: STAGES.indexOf(stage) },
      ...(stage === 'processes' && { maxWorkers: 1 }),
      tags: [{ name: 'long', description: 'Left out of `npm test` and of CI.' }],
      ...(skipsLong && { tagsFilter: ['!long'] }),
      env: { SKIP_LONG_TESTS: String(skipsLong) },
      isolate: false,
      testTimeout: 600_000,
      hookTimeout: 300_000,
      setupFiles: ['test/suite/property-seed.ts', 'test/suite/node-logs.ts'],
      execArgv: [
        // The simulations allocate many short-lived objects, and run faster with a larger young generation.
        '--min-semi-space-size=64',
        '--max-semi-space-size=128',
        // A worker runs hundreds of files. It should neither collect its large heap often nor compile the broker twice.
        '--initial-old-space-size=512',
        '--no-flush-bytecode',
      ],
    },
  }
}

// Vitest would apply this variable to every stage, and so run clusters beside each other.
const maxWorkers = process.env.VITEST_MAX_WORKERS ?? '100%'
delete process.env.VITEST_MAX_WORKERS

// The tests start hundreds of processes and threads, which then share their compiled code.
process.env.NODE_COMPILE_CACHE ??= resolve('build/dev/compile-cache')

export default defineConfig(({ mode }) => {
  const { stages, skipsLong } = selectionOf(mode)
  const files = testFiles().filter((path) => !(skipsLong && isLong(path)))
  return {
    test: {
      projects: stages.map((stage) => projectOf(stage, files, skipsLong)),
      maxWorkers,
      // Without this cache, each stage and each run would transform the broker's sources again.
      fsModuleCache: true,
      fsModuleCachePath: 'build/dev/modules',
      globalSetup: ['test/suite/await-tools.ts'],
      sequence: { sequencer: LongestFirst },
    },
  }
})
