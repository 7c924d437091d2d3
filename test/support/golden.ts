import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'

/**
 * Runs golden scripts, which specify a state machine in plain text. A block is one or more command lines, `----`, and
 * the expected output. `#` starts a comment. Run with UPDATE=1 to rewrite the expected output, then review the diff.
 *
 * @param interpreter creates the interpreter for one file, which takes a command line and returns its output lines
 */
export function goldenScripts(folder: string, interpreter: () => (command: string) => string[]): void {
  for (const name of readdirSync(folder).filter((file) => file.endsWith('.txt'))) {
    test(`script ${name}`, () => {
      const path = join(folder, name)
      const text = readFileSync(path, 'utf8')
      const replayed = replay(text, interpreter())
      if (process.env.UPDATE === '1') writeFileSync(path, replayed)
      else expect(replayed).toBe(text)
    })
  }
}

function replay(text: string, run: (command: string) => string[]): string {
  const out: string[] = []
  let answers: string[] = []
  let skipping = false
  for (const line of text.split('\n')) {
    if (line === '----') {
      out.push(line, ...answers)
      answers = []
      skipping = true
    } else if (line === '') {
      out.push(line)
      skipping = false
    } else if (!skipping) {
      out.push(line)
      if (!line.startsWith('#')) answers.push(...run(line))
    }
  }
  return out.join('\n')
}

/** Parses `name key=value flag` into a name and options. Values made of digits become numbers. */
export function parseCommand(line: string): { name: string; options: Record<string, string | number | true> } {
  const [name = '', ...words] = line.split(' ')
  const options: Record<string, string | number | true> = {}
  for (const word of words) {
    const at = word.indexOf('=')
    if (at < 0) options[word] = true
    else options[word.slice(0, at)] = /^\d+$/.test(word.slice(at + 1)) ? Number(word.slice(at + 1)) : word.slice(at + 1)
  }
  return { name, options }
}
