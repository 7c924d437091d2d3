import type { VNode } from 'preact'
import { useRoute } from '../../router.ts'
import { ClientPage } from './client.tsx'
import { ClientList } from './list.tsx'

export function ClientsScreen(): VNode {
  const [, client = ''] = useRoute().path
  return client === '' ? <ClientList /> : <ClientPage key={client} client={client} />
}
