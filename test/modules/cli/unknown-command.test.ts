import { expect, onTestFinished, test, vi } from 'vitest'
import { run } from '../../../src/cli/index.ts'
import { createProgram } from '../../../src/cli/program.ts'
import { refuseUnknownCommand, SYNONYMS } from '../../../src/cli/unknown-command.ts'
import type { AnyCommand } from '../../../src/command/commander.ts'
import { version } from '../../../src/process/version.ts'

async function flockmq(line: string, stream: 'stdout' | 'stderr'): Promise<[number, string]> {
  const write = vi.spyOn(process[stream], 'write').mockReturnValue(true)
  onTestFinished(() => write.mockRestore())
  return [await run(line.split(' ')), write.mock.calls.map(([text]) => text).join('')]
}

function linesOf(command: AnyCommand): string[] {
  return command.commands.flatMap((each) => [each.name(), ...linesOf(each).map((line) => `${each.name()} ${line}`)])
}

test.each(['version', '--version'])('%s prints the version', async (line) => {
  expect(await flockmq(line, 'stdout')).toEqual([0, `${version()}\n`])
})

test.each([
  ['clients', 'sessions'],
  ['clients list --json', 'sessions'],
  ['help clients', 'sessions'],
  ['connections', 'sessions'],
  ['devices', 'sessions or flockmq users'],
  ['nodes', 'members'],
  ['reload', 'config reload'],
  ['cluster status', 'status'],
  ['user add alice', 'users'],
  ['role', 'roles'],
  ['STATUS', 'status'],
  ['stauts', 'status'],
  ['sesions', 'sessions'],
  ['decom', 'decommission'],
  ['users list', 'users'],
  ['users create alice', 'users add'],
  ['streams rm a', 'streams delete'],
  ['config show', 'config print'],
  ...['restart', 'reset', 'test', 'list', 'update', 'console', 'certs list', 'x'].map((line) => [line, undefined]),
])('%s suggests %s', async (line, meant) => {
  const [exitCode, text] = await flockmq(line!, 'stderr')
  expect([exitCode, text]).toEqual([2, expect.stringContaining('unknown command')])
  expect(/Did you mean (?:flockmq )?(.*)\?/.exec(text)?.[1]).toBe(meant)
})

test('every suggestion is a command, and no command or argument is refused', () => {
  const program = createProgram(() => {})
  const lines = linesOf(program)
  expect(lines).toEqual(expect.arrayContaining(Object.keys(SYNONYMS)))
  for (const line of [...lines, 'retained a/b', 'subs list', 'groups set a', 'cluster 3', 'certs help', 'help users'])
    expect(() => refuseUnknownCommand(program, line.split(' '))).not.toThrow()
})
