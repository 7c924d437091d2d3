import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { parseRules } from '../../src/rules/compile.ts'
import { RULE_LIMITS } from '../../src/rules/contract.ts'
import { FUNCTIONS, METHODS } from '../../src/rules/functions.ts'
import { VARIABLES } from '../../src/rules/scope.ts'
import { TEMPLATE_LENGTH_MAX } from '../../src/rules/text-template.ts'
import { SETTINGS } from '../../src/tenant/index.ts'
import { runPage } from './run-page.ts'

const read = (page: string): string => readFileSync(`docs/${page}.md`, 'utf8')
const PAGE = read('applications/rules') + read('reference/expressions')
const LIMITS = read('reference/limits').split('\n## Message rules\n')[1]!

/** Returns the rows of the table whose first column has this title. */
function rowsOf(title: string, text = PAGE): string[][] {
  const [, body] = new RegExp(`^\\| ${title} \\|.*\\n.*\\n((?:\\|.*\\n)+)`, 'm').exec(text)!
  return body!
    .trimEnd()
    .split('\n')
    .map((row) => row.slice(2, -2).split(' | '))
}

function codesOf(title: string): string[] {
  return rowsOf(title).flatMap(([first]) => [...first!.matchAll(/`(.+?)`/g)].map(([, code]) => code!))
}

function check(fields: object): void {
  parseRules([{ name: 'a', filter: '#', ...fields }])
}

test('the commands of the pages succeed and print what they show', async () => {
  await runPage(`\`\`\`sh\nflockmq start --daemon\n\`\`\`\n${PAGE}`)
})

test('the pages list every field and variable', () => {
  // The hint for an unknown key lists the known ones.
  const knownIn = (fields: object) => {
    try {
      return check(fields)
    } catch (error) {
      return (error as Error).message.split('use one of ')[1]!.split(', ').sort()
    }
  }
  expect(codesOf('field').sort()).toEqual(knownIn({ xxxxxxxx: 1 }))
  expect(codesOf('key').sort()).toEqual(knownIn({ set: { xxxxxxxx: 1 } }))
  expect(codesOf('variable').sort()).toEqual(Object.keys(VARIABLES).sort())
})

test('the reference lists every function, in a form that is accepted', () => {
  const calls = codesOf('function')
  const listed = new Set(calls.map((call) => /\.?\w+(?=\()/.exec(call)![0]))
  const methods = [...Object.keys(METHODS), 'test', 'find', 'orValue', 'hasValue'].map((name) => `.${name}`)
  expect(listed).toEqual(new Set([...Object.keys(FUNCTIONS), 'has', ...methods]))
  const values: Record<string, string> = { x: 'payload', n: '1.5', s: 'text' }
  for (const call of calls) check({ set: { payload: call.replace(/\b[xns]\b/, (name) => values[name]!) } })
})

test('the reference states every limit', () => {
  const limits = {
    ...RULE_LIMITS,
    changedTopicsMax: SETTINGS.changedTopicsMax.default,
    templateLength: TEMPLATE_LENGTH_MAX,
  }
  const rows: (keyof typeof limits)[][] = [
    ['rulesPerTenant', 'definitionBytes'],
    ['filterLength', 'templateLength'],
    ['expressionLength', 'expressionNodes', 'expressionDepth'],
    ['patternsPerTenant', 'patternLength', 'patternInstructions', 'patternInstructionsPerTenant'],
    ['userProperties'],
    ['payloadBytes', 'payloadDepth'],
    ['valueBytes'],
    ['outputsPerMessage', 'outputBytes', 'outputCopies'],
    ['workPerMessage'],
    ['changedTopicsMax'],
  ]
  expect(rows.flat().sort()).toEqual(Object.keys(limits).sort())
  const stated = rowsOf('what', LIMITS).map(([, text]) =>
    [...text!.matchAll(/\b(\d[\d,]*)(?: ([KM])iB)?/g)].map(([, digits, unit]) => {
      return Number(digits!.replaceAll(',', '')) * (unit === 'M' ? 2 ** 20 : unit === 'K' ? 1024 : 1)
    }),
  )
  expect(stated).toEqual(rows.map((names) => names.map((name) => limits[name])))
})
