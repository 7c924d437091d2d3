import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function UsersScreen(): VNode {
  return <Page title="Users" />
}
