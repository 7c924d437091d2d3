/**
 * Builds FlockMQ into build/. With `--package`, as in `npm run build`, it starts from an empty build/ and adds the public
 * type declarations. With `--console`, it builds only the web console, and with `--types` only those declarations.
 */
import { existsSync, rmSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { emitPublicTypes } from './declarations.ts'
import { fail, runNode } from './run.ts'

const FLAG = { type: 'boolean' } as const
const { values } = parseArgs({ options: { package: FLAG, console: FLAG, types: FLAG } })

// The bundler is imported late, because it may have to be installed first.
if (values.package) {
  requireBuildTools()
  rmSync('build', { recursive: true, force: true })
  await (await import('./bundle.ts')).bundle()
  emitPublicTypes()
} else if (values.console) await (await import('./console.ts')).bundleConsole()
else if (values.types) emitPublicTypes()
else await (await import('./bundle.ts')).bundle()

/**
 * Ensures that the build tools are installed. npm prepares a git dependency by running `npm install` in a temporary
 * clone. For a global install it passes `--global` on, so that command installs no tools, and instead links the clone
 * into the global directory. npm then deletes the clone and leaves a dead link, unless `--install-links` made it a copy.
 */
function requireBuildTools(): void {
  const { env } = process
  const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global'
  const isTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined
  if (isGlobal && isTemporaryClone && env.npm_config_install_links !== 'true') {
    fail('A global install from git needs --install-links. Better: run `npm pack git+URL`, and install that file')
  }
  if (existsSync('node_modules/rolldown')) return
  if (!isGlobal) fail('The build tools are not installed: run `npm ci` first, without --omit=dev')
  const here = ['--global=false', '--location=project', `--prefix=${process.cwd()}`]
  const flags = ['--include=dev', '--include=optional', '--ignore-scripts', '--no-audit', '--no-fund']
  runNode([env.npm_execpath!, 'ci', ...here, ...flags], 'The build tools could not be installed')
}
