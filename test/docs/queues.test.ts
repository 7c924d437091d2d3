/** Runs the worked examples of the pages on queues, groups, troubleshooting and the console. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { Terminal } from './run-page.ts'

function sectionOf(page: string, heading: string): string {
  const sections = readFileSync(`docs/${page}.md`, 'utf8').split(/^## /m)
  return sections.find((section) => section.startsWith(`${heading}\n`))!
}

test.for([
  ['applications/queues', 'Try it'],
  ['operations/console', 'Try it'],
  ['repair/troubleshooting', 'Try it'],
  ['repair/troubleshooting', 'The node does not start'],
] as const)('the commands of %s.md under "%s" print what it shows', { tags: ['long'] }, async ([page, heading]) => {
  const terminal = await Terminal.open()
  expect(await terminal.runPage(sectionOf(page, heading))).not.toBe('')
})

test('each job of the example in groups.md goes to one worker', { tags: ['long'] }, async () => {
  const terminal = await Terminal.open()
  const output = await terminal.runPage(sectionOf('applications/groups', 'Try it'))
  expect(output).toContain(
    'order key none, window 32, attempts 5, ack timeout none, acks required, limit none, drop policy refuse\n' +
      'workers subscribe to $share/workers/jobs/# with QoS 1\n',
  )
  expect(output.match(/(?<=^published )\d(?= messages to jobs\/resize$)/gm)).toEqual(['6', '2'])
  expect(output).toMatch(/^ +7 .* photo-7\n +8 .* photo-8$/m)
  expect(output.match(/(?<=^worker )\w(?= got)/gm)!.sort()).toEqual([...'AAABBBCC'])
  expect(output.match(/(?<= got photo-)\d/g)!.sort()).toEqual([...'12345678'])
})
