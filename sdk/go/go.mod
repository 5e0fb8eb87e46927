module resplock

go 1.27
