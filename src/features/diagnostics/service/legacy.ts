/**
 * Translates between the gRPC Diagnostics service and the JSON requests that older releases use instead, in both
 * directions. Both formats have the same field names. Only trace events need to be converted.
 */

import type { DiagnosticsRpc, ReadTraceResponse } from '../../../rpc/generated/diagnostics.ts'
import type { CallContext, LegacyAdapter, Stub } from '../../../rpc/index.ts'
import type { LegacyControl } from '../../../rpc/legacy-control.ts'
import type { TracedEvent } from '../trace.ts'
import { fromTraceEvent, toTraceEvent } from '../trace.ts'

type LegacyEvents = Omit<ReadTraceResponse, 'events'> & { events: TracedEvent[] }

/** Translates calls of the Diagnostics service into the JSON requests that nodes of older releases understand. */
export function legacyDiagnosticsAdapter(control: Pick<LegacyControl, 'request'>): LegacyAdapter<DiagnosticsRpc> {
  return (node) => {
    const send = <Response>(ask: string, fields: object, call: CallContext) =>
      control.request(node, { ask, ...fields }, call.deadlineMs) as Promise<Response>
    return {
      beginTrace: ({ tenant, info }, call) => send('trace-begin', { tenant, info }, call),
      async readTrace(request, call) {
        const response = await send<LegacyEvents>('trace-read', request, call)
        return { ...response, events: response.events.map(toTraceEvent) }
      },
      endTrace: (request, call) => send('trace-end', request, call),
      listTraces: (request, call) => send('trace-list', request, call),
      listStoredTenants: (request, call) => send('tenants-stored', request, call),
    }
  }
}

/**
 * Handles the JSON diagnostics requests of nodes that run an older release. Each is passed to the local Diagnostics
 * service, which validates it.
 */
export function serveLegacyDiagnostics(control: Pick<LegacyControl, 'handle'>, local: Stub<DiagnosticsRpc>): void {
  control.handle('trace-begin', (request: object) => local.beginTrace(request))
  control.handle('trace-read', async (request: object): Promise<LegacyEvents> => {
    const response = await local.readTrace(request)
    return { ...response, events: response.events.map(fromTraceEvent) }
  })
  control.handle('trace-end', (request: object) => local.endTrace(request))
  control.handle('trace-list', (request: object) => local.listTraces(request))
  control.handle('tenants-stored', (request: object) => local.listStoredTenants(request))
}
