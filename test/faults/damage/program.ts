import { appendFileSync, cpSync, readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { builtMain } from '../../support/build.ts'

/** Statements to append to the built modules, by the name of the top-level declaration that each changes. */
export type Patches = Readonly<Record<string, string>>

/** The scrub rests 28 times as long as a step took, so on a machine that is busy with many nodes a pass takes minutes. */
const UNPACED_SCRUB: Patches = { ScrubBudget: 'ScrubBudget.prototype.spend = () => {}' }

/** Installs a patched copy of the built program in `directory`. Its entry is `build/main.js` there. */
export async function installProgram(directory: string, patches: Patches): Promise<void> {
  await builtMain()
  const build = join(directory, 'build')
  cpSync('build', build, { recursive: true, filter: (path) => !/^build.(dev|types)$|\.map$/.test(path) })
  for (const name of ['package.json', 'node_modules', 'proto']) symlinkSync(resolve(name), join(directory, name))
  const modules = readdirSync(build, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.js'))
    .map((name) => join(build, name))
  for (const [name, statement] of Object.entries({ ...UNPACED_SCRUB, ...patches })) {
    const declaration = new RegExp(`^(const|var|class) ${name} `, 'm')
    const declaring = modules.filter((path) => declaration.test(readFileSync(path, 'utf8')))
    if (declaring.length === 0) throw new Error(`Cannot patch the build: no module declares ${name}`)
    for (const path of declaring) appendFileSync(path, `\n${statement}\n`)
  }
}
