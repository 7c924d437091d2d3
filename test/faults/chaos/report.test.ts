import { readFileSync, rmSync } from 'node:fs'
import { dirname } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { saveFindings } from './report.ts'
import type { ChaosReport } from './run.ts'

function reportWith(count: number): ChaosReport {
  const options = { seed: 1, ms: 1, roundMs: 1, rate: 1, nodes: 3, network: false, set: [], without: [] }
  const findings = Array.from({ length: count }, (_, at) => ({ kind: 'lost', session: 's', detail: `${at}` }) as const)
  return { options, findings, rounds: [], faults: {}, counts: {}, errors: [], rssMibMax: [], noNetwork: null }
}

test('a report is saved with all its findings, and a clean one is not saved', () => {
  expect(saveFindings(reportWith(0))).toBeNull()
  const path = saveFindings(reportWith(100))!
  onTestFinished(() => rmSync(dirname(path), { recursive: true }))
  expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual(reportWith(100))
})
