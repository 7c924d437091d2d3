import { route } from '../../../../src/api/define-route.ts'
import { object, TEXT } from '../../../../src/api/schema.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { decodeNote, encodeNote, NOTES_GATE, NOTES_SECTION } from './note.ts'

const NOTE = object({ text: TEXT })

export function noteRoutes(meta: MetaSettings) {
  return [
    route('GET /tenants/{tenant}/notes/{name}', {
      role: 'read',
      tag: 'notes',
      summary: 'Show a note.',
      result: NOTE,
      handle: async ({ params: { tenant, name } }) => {
        const setting = await meta.read(NOTES_SECTION, `${tenant}/${name}`)
        if (setting === null) throw new BrokerError('NOT_FOUND', `There is no note "${name}"`)
        return { text: decodeNote(setting.value) }
      },
    }),
    route('PUT /tenants/{tenant}/notes/{name}', {
      requires: { gate: NOTES_GATE, problem: 'Cannot store notes yet' },
      role: 'operate',
      tag: 'notes',
      summary: 'Create or replace a note.',
      body: NOTE,
      result: NOTE,
      handle: async ({ params: { tenant, name }, body: { text } }) => {
        const change = { section: NOTES_SECTION, name: `${tenant}/${name}`, value: encodeNote(text), expected: null }
        await meta.write('note', [change])
        return { text }
      },
    }),
  ]
}
