import { closeSync, fsyncSync, openSync, writeFileSync } from 'node:fs'
import { escapeText } from '../../../../base/text/escape.ts'
import { FINDING_KINDS, type Finding } from '../../salvage/findings.ts'

/** Maximum number of findings of each kind in the JSON summary and on the terminal. The file has all of them. */
const KEPT_MAX = 200
const SHOWN_MAX = 10

/** The list of findings, which is written as they arrive. */
export class Report {
  readonly path: string
  readonly counts = Object.fromEntries(FINDING_KINDS.map((kind) => [kind, 0])) as Record<Finding['kind'], number>
  readonly kept: Finding[] = []
  readonly #fd: number

  constructor(path: string) {
    this.path = path
    this.#fd = openSync(path, 'wx', 0o600)
  }

  add(finding: Finding): void {
    if (++this.counts[finding.kind] <= KEPT_MAX) this.kept.push(finding)
    writeFileSync(this.#fd, lineOf(finding))
  }

  finish(summary: string): void {
    writeFileSync(this.#fd, summary)
    fsyncSync(this.#fd)
  }

  close(): void {
    closeSync(this.#fd)
  }

  excerpt(): string {
    const lines = FINDING_KINDS.flatMap((kind) => {
      const shown = this.kept.filter((each) => each.kind === kind).slice(0, SHOWN_MAX)
      const more = this.counts[kind] - shown.length
      return more === 0 ? shown : [...shown, { kind, text: `and ${more} more in the report` }]
    })
    return lines.map(lineOf).join('')
  }
}

function lineOf({ kind, text }: Finding): string {
  return `${kind.toUpperCase().padEnd(10)}${escapeText(text)}\n`
}
