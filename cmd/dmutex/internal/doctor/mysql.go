package doctor

import (
	"context"
	"strings"
)

func (d *sqlChecker) checkMySQL(ctx context.Context) {
	v, err := d.readVariables(ctx, "read_only", "innodb_flush_log_at_trx_commit", "log_bin", "sync_binlog",
		"rpl_semi_sync_master_enabled", "rpl_semi_sync_source_enabled", "wsrep_on", "group_replication_single_primary_mode")
	if err != nil {
		d.add(Unknown, "does not tell its settings: %v", err)
		return
	}
	// Check read_only instead of relying on a failed write: an administrator can write even to a
	// read-only replica, and would take locks there that nobody else sees.
	if v["read_only"] != "" && v["read_only"] != "OFF" {
		d.addBlocking(Broken, "is read-only, as a replica is: name the primary")
		return
	}
	if !d.checkTable(ctx) {
		return
	}
	schema, table, qualified := strings.Cut(d.Table, ".")
	if !qualified {
		schema, table = "", d.Table
	}
	var engine string
	err = d.DB.QueryRowContext(ctx, "SELECT engine FROM information_schema.tables WHERE table_schema = coalesce(nullif(?, ''), database()) AND table_name = ?",
		schema, table).Scan(&engine)
	switch flush := v["innodb_flush_log_at_trx_commit"]; {
	case err != nil:
		d.add(Unknown, "does not say whether the table survives a crash: %v", err)
	case engine != "InnoDB":
		d.add(AtRisk, "may forget locks when it crashes, since the table is of the engine %s: ALTER TABLE %s ENGINE=InnoDB", engine, d.Table)
	case flush == "0" || flush == "2":
		d.add(AtRisk, "forgets the locks of the last second when its machine crashes: SET GLOBAL innodb_flush_log_at_trx_commit = 1")
	case v["log_bin"] == "ON" && v["sync_binlog"] != "1":
		d.add(AtRisk, "may forget the last locks when its machine crashes: SET GLOBAL sync_binlog = 1")
	default:
		d.add(Healthy, "keeps its locks over a crash")
	}
	switch {
	case v["wsrep_on"] == "ON" || v["group_replication_single_primary_mode"] == "OFF":
		d.add(AtRisk, "is one of several nodes that take writes, and locks need a single one: let all hosts name the same node")
	case v["log_bin"] == "ON" && v["rpl_semi_sync_master_enabled"] != "ON" && v["rpl_semi_sync_source_enabled"] != "ON":
		d.add(Unknown, "may have replicas, which were not checked: a failover to one that lags can lose a lock")
	}
	d.checkClock(ctx, "SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) / 1000000")
}

// readVariables returns the values of the named server variables. It omits variables that don't
// exist.
func (d *sqlChecker) readVariables(ctx context.Context, names ...string) (map[string]string, error) {
	rows, err := d.DB.QueryContext(ctx, "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	values := map[string]string{}
	for rows.Next() {
		var name, value string
		if err := rows.Scan(&name, &value); err != nil {
			return nil, err
		}
		values[name] = value
	}
	return values, rows.Err()
}
