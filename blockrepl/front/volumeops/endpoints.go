package volumeops

import "github.com/blockrepl/blockrepl/blockrepl/client"

// BeginImport comes before the data of an import, which goes to client.ImportPath.
const BeginImport client.Endpoint[client.CreateRequest, BeginImportReport] = "POST /v1/volumes/{name}/begin-import"

// FinishImport comes after the data. Its volume is NAME.partial, and the client must have that volume's uuid.
const FinishImport client.Endpoint[FinishImportRequest, client.RenameReport] = "POST /v1/volumes/{name}/finish-import"

// BeginImportReport describes NAME.partial, which takes the data of an import. In a dry run it describes NAME.
type BeginImportReport struct {
	client.CreateReport
	Restarted bool `json:"restarted,omitempty"` // the import deletes the remains of an earlier, unfinished one
}

// FinishImportRequest has the options that an imported volume gets once it has all its data.
type FinishImportRequest struct {
	client.SetRequest
	Receipt    string `json:"receipt,omitempty"`     // from the answer to the last data, which proves that the server has taken it
	NoMajority bool   `json:"no_majority,omitempty"` // proceed without a majority of the servers
}
