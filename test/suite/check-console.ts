/**
 * Checks the types of the code that runs in a browser, with the libraries of src/console/tsconfig.json. The console's
 * types also reach most of the server, which may use all of Node.js. So only the files of the bundle are checked here.
 */
import { globSync } from 'node:fs'
import { resolve } from 'node:path'
import { build } from 'rolldown'
import { API, formatDiagnostics } from 'typescript/sync'

const PROJECT = 'src/console/tsconfig.json'
/** Registers the types of the API's operations. */
const OPERATIONS = 'src/features/operations.ts'
const PLANTED_MISTAKES = 'test/modules/api/planted-mistakes.ts'

const { output } = await build({ input: 'src/console/main.tsx', platform: 'browser', tsconfig: PROJECT, write: false })
const bundled = output.flatMap((file) => (file.type === 'chunk' ? file.moduleIds : []))
const own = [...globSync('src/console/**/*.{ts,tsx}'), PLANTED_MISTAKES].map((path) => resolve(path))
const files = [...new Set([...own, ...bundled.filter((path) => path.startsWith(resolve('src')))])]

const api = new API()
const program = api.createProgram([...files, resolve(OPERATIONS)], api.parseConfigFile(resolve(PROJECT)).options)
const errors = [
  ...program.getProgramDiagnostics(),
  ...program.getSyntacticDiagnostics(files),
  ...program.getSemanticDiagnostics(files),
]
process.stdout.write(formatDiagnostics(errors, api))
process.exitCode = errors.length > 0 ? 1 : 0
api.close()
