import { route } from '../../api/define-route.ts'
import { BUNDLE, REPORT } from './schemas.ts'
import type { Doctor } from './service.ts'

/** Neither route takes an address: nodes probe only their members and seeds. */
export function doctorRoutes(doctor: Pick<Doctor, 'report' | 'bundle'>) {
  return [
    route('GET /doctor', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Check the ports, versions, settings, certificates, clocks and resource limits of all nodes.',
      result: REPORT,
      handle: () => doctor.report(),
    }),
    route('GET /doctor/bundle', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Collect what a bug report needs from all nodes, without secrets or payloads.',
      audited: true,
      result: BUNDLE,
      handle: () => doctor.bundle(),
    }),
  ]
}
