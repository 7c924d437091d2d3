import type { Barrier, Barriers } from '../../mqtt/index.ts'
import type { Stream, StreamCatalog } from '../../stream/index.ts'

/** Refuses the publishes that a stream would record, from the start of its restore until it has its routes. */
export function barRestoringStreams(catalog: Pick<StreamCatalog, 'restoring' | 'watch'>, barriers: Barriers): void {
  const update = () => barriers.set('streams', catalog.restoring().map(barrierOf))
  update()
  catalog.watch(update)
}

function barrierOf({ tenant, name, filters }: Pick<Stream, 'tenant' | 'name' | 'filters'>): Barrier {
  return {
    kind: 'restore',
    tenants: [tenant],
    filters,
    refusesClients: false,
    cause: `stream "${name}" is being restored`,
    notice: `Stream "${name}" of tenant "${tenant}" is being restored, so matching publishes are refused. If \`flockmq restore\` is no longer running, run it again, or delete the stream`,
  }
}
