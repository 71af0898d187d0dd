# class: promptness
# check: false-alarms upgrade/async
# diagnosis: Seen once in three runs, on a busy machine. Just after the switchover, the status lists `none-in-sync`. Probable cause: the failover has ended, and no replica has joined the new sync set yet. It can fail `.ci/run release`.
python3 -m tests.lab false-alarms upgrade/async
