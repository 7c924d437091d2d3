import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { completionScript } from '../../../src/cli/completion.ts'
import { createProgram } from '../../../src/cli/program.ts'

const script = completionScript(
  createProgram(() => {}),
  'bash',
)

/** Returns the completions that bash offers for the last word. */
function offered(...words: string[]): string[] {
  const complete = `COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _flockmq; printf '%s\\n' "\${COMPREPLY[@]}"`
  const out = execFileSync('bash', ['--norc', '-c', `${script}\n${complete}`, 'bash', 'flockmq', ...words], {
    encoding: 'utf8',
  })
  return out.split('\n').filter(Boolean)
}

test('bash completes commands, subcommands, options and their choices', () => {
  expect(offered('sta')).toEqual(['start', 'status'])
  expect(offered('ranges', '--json', 'spl')).toEqual(['split'])
  expect(offered('ranges', 'split', '--m')).toEqual(['--middle'])
  expect(offered('completion', '')).toEqual(['bash', 'zsh', 'fish', '--help'])
  expect(offered('streams', 'read', 's', '--f')).toEqual(['--filter', '--from', '--fields'])
  expect(offered('streams', 'read', 's', '--every', '1')).toEqual(['1m', '15m', '1h', '1d', '1w'])
  expect(offered('groups', 'set', 'g', '--order-key', 'p')).toEqual(['publisher'])
  expect(offered('presence', '--sort', '')).toEqual(['longest-offline', 'recently-offline'])
  expect(offered('groups', 'dead-letters', 'r')).toEqual(['retry'])
  expect(offered('streams', 'purge', 's', '--time-zone', 'Europe/Ber')).toEqual(['Europe/Berlin'])
  // File names are left to the shell.
  expect(offered('start', '--config', '')).toEqual([])
})

test('every command is in the scripts of all shells', () => {
  const program = createProgram(() => {})
  for (const shell of ['bash', 'zsh', 'fish'] as const) {
    const text = completionScript(program, shell)
    for (const { commands } of [program, ...program.commands]) {
      for (const each of commands) expect(text).toContain(each.name())
    }
  }
})
