import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function BackupScreen(): VNode {
  return <Page title="Backup" />
}
