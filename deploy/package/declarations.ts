import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { runNode } from './run.ts'

/** The declaration files that package.json exports. Only these and their imports are shipped. */
const PUBLIC_TYPES = ['build/types/index.d.ts', 'build/types/plugin/contract.d.ts']

/** Compiles the public declarations, and deletes those that they do not import. */
export function emitPublicTypes(): void {
  // src/index.ts mentions the type of the whole broker, which its own declarations do not need. So it is compiled alone.
  compileDeclarations(['src/node/embedded/types.ts', 'src/plugin/contract.ts', 'src/base/errors.ts'])
  compileDeclarations(['src/index.ts'], { noResolve: true, types: [] })
  const texts = new Map(PUBLIC_TYPES.map((path) => [join(path), readFileSync(path, 'utf8')]))
  for (const [path, text] of texts) {
    for (const [, module] of text.matchAll(/(?:from |import ?\(?)['"](\.[^'"]*)\.[jt]s['"]/g)) {
      const imported = join(dirname(path), `${module}.d.ts`)
      if (!texts.has(imported)) texts.set(imported, readFileSync(imported, 'utf8'))
    }
  }
  rmSync('build/types', { recursive: true })
  for (const [path, text] of texts) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
}

/** Writes the declarations of these sources, and of the sources that they import, to build/types. Those tagged as internal are left out. */
function compileDeclarations(sources: readonly string[], options: object = {}): void {
  const project = 'build/tsconfig.json'
  // `npm run check` does the type check, which would slow down every install from git.
  const compilerOptions = {
    rootDir: '../src',
    outDir: 'types',
    noEmit: false,
    declaration: true,
    emitDeclarationOnly: true,
    stripInternal: true,
    noCheck: true,
    ...options,
  }
  const files = sources.map((path) => `../${path}`)
  writeFileSync(project, JSON.stringify({ extends: '../tsconfig.json', compilerOptions, files, include: [] }))
  // Each thread of the compiler infers the same types again, so one thread halves the CPU time.
  const compile = ['node_modules/typescript/bin/tsc', '-p', project, '--singleThreaded']
  runNode(compile, 'The type declarations could not be compiled')
  rmSync(project)
}
