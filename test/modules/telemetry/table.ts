/** Parses the metric reference in docs/reference/metrics.md. */
import { readFileSync } from 'node:fs'

export interface Row {
  name: string
  type: string
  labels: string[]
  meaning: string
  section: string
}

const PAGE = readFileSync('docs/reference/metrics.md', 'utf8')
const ROW = /^\| `(flockmq_\w+)`(?: \{([\w, ]*)\})?(?: \((\w+)\))? \| ([^|]+) \|$/gm
const SECTION_LABELS = /^Unless a row gives its own, the labels are \{(.+)\}\.$/m
/** The endings of help texts that the page omits: it says once that leaders report stored data, and a row names its labels. */
const IMPLIED_ENDING = /(,? in (ranges|the partitions) that this node leads|, by (\w+ and )?\w+)$/

const sections = PAGE.split('\n## Metric reference\n')[1]!
  .split('\n### ')
  .map((text, index) => ({ title: index === 0 ? '' : text.split('\n', 1)[0]!, text }))

/** The documented metrics. `section` is empty for a row that is above the first heading. */
export const TABLE: readonly Row[] = sections.flatMap(({ title, text }) =>
  [...text.matchAll(ROW)].map(([, name, labels = SECTION_LABELS.exec(text)?.[1], type, meaning]) => {
    return {
      name: name!,
      type: type ?? (name!.endsWith('_total') ? 'counter' : 'gauge'),
      labels: labels ? labels.split(', ') : [],
      meaning: meaning!,
      section: title,
    }
  }),
)

/** The headings of the reference. */
export const SECTIONS: readonly string[] = sections.slice(1).map(({ title }) => title)

/** Returns the page with the given help texts, by metric name, in place of the current descriptions. */
export function pageWithHelp(help: ReadonlyMap<string, string>): string {
  return PAGE.replace(ROW, (row, name: string, _labels, _type, meaning: string) => {
    return `${row.slice(0, -`${meaning} |`.length)}${help.get(name)?.replace(IMPLIED_ENDING, '') ?? meaning} |`
  })
}
