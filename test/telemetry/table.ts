import { readFileSync } from 'node:fs'

export interface Row {
  name: string
  type: string
  labels: string[]
  meaning: string
  need: string
}

const README = readFileSync('src/telemetry/README.md', 'utf8')
const ROW = /^\| `(flockmq_\w+)` \| (\w+) \| ([\w, ]*?) ?\| (.+) \| ([\w-]+) \|$/gm

/** The metrics that the README tells of. */
export const TABLE: readonly Row[] = [...README.matchAll(ROW)].map(([, name, type, labels, meaning, need]) => {
  return { name: name!, type: type!, labels: labels === '' ? [] : labels!.split(', '), meaning: meaning!, need: need! }
})

/** The needs that it explains. */
export const NEEDS: readonly string[] = [...README.matchAll(/^\| ([\w-]+) \| .+\? \|$/gm)].map(([, need]) => need!)
