import { escapeText } from '../../../base/text/escape.ts'
import type { RecordCounts } from '../../backup/format/index.ts'
import type { Note, NoteKind } from '../conversion.ts'

/** What `flockmq import` prints. */
export interface ImportReport {
  files: string[]
  /**
   * How many records of each type were imported from the other broker into the file `data.backup`. Null if that broker
   * had no data.
   */
  backup:
    | (Pick<RecordCounts, 'session' | 'subscription' | 'queued' | 'retained'> & { user: number; role: number })
    | null
  notes: Note[]
  /**
   * The errors that `flockmq config check` finds in the imported configuration, and the addresses on which this machine
   * cannot listen. They must be fixed before the node can start.
   */
  problems: string[]
  /** The commands that the user must run next to finish migrating to FlockMQ. */
  next: string[]
}

const HEADINGS: Record<NoteKind, string> = {
  permissive: 'MORE PERMISSIVE than before',
  unconverted: 'Not converted',
  changed: 'Converted, with a difference',
  unneeded: 'Not needed',
}

/** Formats the notes of an import report as lines of text, grouped under one heading per kind of note. */
export function formatNotes(notes: readonly Note[]): string[] {
  return Object.entries(HEADINGS).flatMap(([kind, heading]) => {
    const own = notes.filter((note) => note.kind === kind)
    return section(
      heading,
      own.map(({ where, name, text }) => `${where}: ${name}: ${text}`),
    )
  })
}

export function formatReport({ files, backup, notes, problems, next }: ImportReport): string {
  const counts = backup && [
    `users: ${backup.user}, roles: ${backup.role}, sessions: ${backup.session}, subscriptions: ${backup.subscription}`,
    `queued messages: ${backup.queued}, retained messages: ${backup.retained}`,
  ]
  return [
    ...section('Written', files),
    ...section('In data.backup', counts ?? []),
    ...formatNotes(notes),
    ...section('Fix these in flockmq.yml before you start', problems),
    ...section('Next, with the old broker stopped', next),
  ].join('\n')
}

function section(heading: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [] : [`${heading}:`, ...lines.map((line) => `  ${escapeText(line)}`), '']
}
