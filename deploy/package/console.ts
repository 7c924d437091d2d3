import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { build, type OutputChunk } from 'rolldown'

/** Writes the web console to build/console. Each file also gets a gzipped copy, so that no node has to compress it. */
export async function bundleConsole(): Promise<OutputChunk> {
  const { output } = await build({
    input: 'src/console/main.tsx',
    platform: 'browser',
    tsconfig: 'src/console/tsconfig.json',
    write: false,
    output: { minify: true, codeSplitting: false },
  })
  const read = (name: string) => readFileSync(join('src/console', name), 'utf8')
  // The shared stylesheet comes before those of the screens, so that they can override it.
  const sheets = readdirSync('src/console', { recursive: true, encoding: 'utf8' }).filter((name) =>
    /[\\/].*\.css$/.test(name),
  )
  const styles = [
    readFileSync('node_modules/uplot/dist/uPlot.min.css', 'utf8'),
    ...['style.css', ...sheets.sort()].map(read),
  ]
  const files = {
    'index.html': read('index.html'),
    'icon.svg': read('icon.svg'),
    'console.js': output[0].code,
    'console.css': styles.join('\n'),
  }
  mkdirSync('build/console', { recursive: true })
  for (const [name, text] of Object.entries(files)) {
    writeFileSync(`build/console/${name}`, text)
    writeFileSync(`build/console/${name}.gz`, gzipSync(text, { level: 9 }))
  }
  return output[0]
}
