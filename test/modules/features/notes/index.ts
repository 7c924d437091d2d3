/** A small feature with stored data, and the example for src/features/README.md. Nothing outside this folder knows it. */

import { sectionStage } from '../../../../src/features/backup/stages/section.ts'
import type { FeatureDescriptor, RunningFeature } from '../../../../src/features/descriptor.ts'
import { sectionData } from '../../../../src/features/tenant/deletion/metadata.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { decodeNote, NOTES_GATE, NOTES_SECTION } from './note.ts'
import { noteRoutes } from './routes.ts'

export const notesFeature = {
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
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor
