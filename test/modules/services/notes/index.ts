/** A small stored service, and the example for src/services/README.md. Nothing outside this folder knows it. */

import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { sectionStage } from '../../../../src/services/backup/stages/section.ts'
import type { RunningService, ServiceDescriptor } from '../../../../src/services/descriptor.ts'
import { sectionData } from '../../../../src/services/tenants/deletion/metadata.ts'
import { decodeNote, NOTES_GATE, NOTES_SECTION } from './note.ts'
import { noteRoutes } from './routes.ts'

export const notesService = {
  sections: [{ name: NOTES_SECTION, verify: ({ value }) => void decodeNote(value) }],
  backup: sectionStage({
    section: NOTES_SECTION,
    type: 'note',
    label: 'notes',
    field: 100,
    code: 100,
    gate: NOTES_GATE,
    check: ({ value }) => void decodeNote(value),
  }),
  open({ ranges, clock, log }) {
    const meta = new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock)
    const count = () => meta.state.settings.get(NOTES_SECTION)?.size ?? 0
    return {
      tenantData: sectionData(meta, NOTES_SECTION, 'notes'),
      start: () => log.info({}, 'Notes started'),
      configuration: {
        apply: (config) => log.info({ node: config.node.name }, 'Notes configured'),
        applied: async () => {},
        pending: () => [],
        conflicts: () => (meta.state.setting(NOTES_SECTION, 'default/freeze') ? ['notes: the cluster is frozen'] : []),
        warnings: () => [`notes: ${count()} kept`],
      },
      routes: () => noteRoutes(meta),
      collect: (sink) => sink.gauge('flockmq_notes', 'Notes in the cluster', count()),
      stop: () => log.info({}, 'Notes stopped'),
    } satisfies RunningService
  },
} satisfies ServiceDescriptor
