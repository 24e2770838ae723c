module round

go 1.22
